package invalidation

import (
	"context"
	"errors"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// retryInterval is the delay after a failed attempt.
	retryInterval = 50 * time.Millisecond
	// maxRemovalKeys limits the keys of one operation, which are copied on every attempt.
	maxRemovalKeys = 4096
	// pendingKeyCost is the memory that a pending key uses in addition to its own length, in bytes.
	pendingKeyCost = 96
)

// A Queue holds the pending removals of one shard. It exists while a goroutine sends them.
//
// A key is pending from the time that it is added until one of the following happens:
//   - This node has applied its removal, in an attempt that started after the key was last added; see complete.
//   - The cluster has rejected the removal permanently; see finishAttempt.
//   - A Clear has replaced the key, because a failing queue took too much memory or an operation was too large, and
//     this node has applied that Clear. Until then, all keys of the shard are pending; see collapse.
//
// A key never stops being pending because of a timeout or an outage, or because its caller has given up.
//
// Removals are numbered by round. Each attempt to send them starts a new round, and completes only the
// removals of earlier rounds. A key that is invalidated again during an attempt therefore stays pending.
// That is necessary because its value in the data source may have changed after the first removal was
// applied.
type Queue struct {
	manager *Manager
	remover Remover
	set     *Set
	at      Position

	keys            map[string]pendingKey
	bytes           int64     // memory used by keys
	clearRound      uint64    // the round of the pending Clear; 0 if there is none
	replacedByClear int       // the number of invalidations that the Clear replaced
	oldestAt        time.Time // lower bound on when the oldest pending removal was added
	failing         bool      // after a failed attempt, or in an outage; [Memory.Limit] then limits bytes

	round        uint64      // the round that newly added removals get; starts at 1
	appliedRound uint64      // all removals up to this round have been applied
	err          error       // set if the cluster rejected the removals permanently, and they were dropped
	stopped      bool        // the node stopped, so there will be no more attempts
	waiters      int         // the number of waiting callers that would report err; if 0, it is logged instead
	progress     wait.Signal // broadcast after each attempt
}

type pendingKey struct {
	route string
	round uint64
}

// run sends the queue's removals until none is left, or the node stops.
func (q *Queue) run() {
	timeout := MaxWait
	for {
		start := time.Now()
		round := q.startAttempt()
		err := q.attempt(round, timeout)
		more := q.finishAttempt(round, start, err)
		if !more {
			return
		}
		if err != nil {
			timeout = min(2*timeout, max(q.manager.cfg.Timeout, MaxWait)) // the cluster may just be slow
			wait.Sleep(q.manager.cfg.Closing, retryInterval)
		}
	}
}

func (q *Queue) startAttempt() (round uint64) {
	q.set.mu.Lock()
	defer q.set.mu.Unlock()
	q.round++
	return q.round - 1
}

// attempt sends the removals that were added in the given round or earlier. timeout applies to each
// operation.
func (q *Queue) attempt(round uint64, timeout time.Duration) error {
	for {
		keys, clear := q.next(round)
		if len(keys) == 0 && !clear {
			return nil
		}
		ctx, cancel := context.WithTimeout(q.manager.cfg.Closing, timeout)
		removed, err := q.remover.Remove(ctx, q.at, keys)
		cancel()
		q.manager.update(q, func() {
			for _, key := range removed {
				q.complete(key, round)
			}
			if err == nil && clear && q.clearRound <= round {
				q.setClear(0)
			}
			q.failing = q.failing && err != nil
		})
		if err != nil {
			return err
		}
	}
}

// next returns the keys for the next operation. If clear is true, the next operation is a Clear instead.
func (q *Queue) next(round uint64) (keys []Key, clear bool) {
	q.set.mu.RLock()
	defer q.set.mu.RUnlock()
	if q.clearRound != 0 && q.clearRound <= round {
		return nil, true
	}
	for key, k := range q.keys {
		if k.round > round {
			continue
		}
		keys = append(keys, Key{key, k.route})
		if len(keys) == maxRemovalKeys {
			break
		}
	}
	return keys, false
}

// finishAttempt records the result of an attempt, and reports whether the queue needs another.
func (q *Queue) finishAttempt(round uint64, start time.Time, err error) (more bool) {
	unreported := false
	q.manager.update(q, func() {
		switch {
		case err == nil && q.clearRound == 0:
			q.appliedRound = round
			q.oldestAt = start
		case errors.Is(err, errs.ErrMapMismatch) || errors.Is(err, errs.ErrInvalid):
			q.err = err
			unreported = q.waiters == 0
			q.setClear(0)
			q.dropKeys()
		case errors.Is(err, errs.ErrTooLarge): // a member with a smaller memory budget joined
			q.collapse()
		case err != nil:
			q.failing = true
		}
		more = q.clearRound != 0 || len(q.keys) > 0
		if !more {
			q.appliedRound = q.round
			q.manager.retire(q)
		} else if q.manager.isStopped() {
			q.stopped = true
			more = false // the removals stay queued, so that Flush can report them as lost
		}
		q.progress.Broadcast()
	})
	if errors.Is(err, errs.ErrTooLarge) {
		q.manager.warnOverflow([]Remover{q.remover})
	}
	if unreported {
		q.manager.logDropped(q.remover, err)
	}
	return more
}

// The caller of the methods below holds the set's mutex.

func (q *Queue) contains(key string) bool {
	_, ok := q.keys[key]
	return ok || q.clearRound != 0
}

func (q *Queue) add(key Key) {
	// Fold the key into the pending Clear only while attempts fail. In a healthy queue, a steady stream of
	// keys would otherwise repeat the Clear forever.
	if q.clearRound != 0 && q.failing {
		q.clearRound = q.round
		q.replacedByClear++
		return
	}
	if _, ok := q.keys[key.Encoded]; !ok {
		q.account(key, 1)
	}
	key = key.clone()
	q.keys[key.Encoded] = pendingKey{key.Route, q.round}
}

func (q *Queue) account(key Key, n int) {
	size := pendingKeyCost + len(key.Encoded)
	if key.Route != key.Encoded {
		size += len(key.Route)
	}
	q.bytes += int64(n * size)
	q.set.bucket(key.Encoded).Add(int32(n))
}

// complete removes a key, unless it was added again after the given round.
func (q *Queue) complete(key string, round uint64) {
	if k, ok := q.keys[key]; ok && k.round <= round {
		delete(q.keys, key)
		q.account(Key{key, k.route}, -1)
	}
}

// collapse replaces all keys with a Clear.
func (q *Queue) collapse() {
	q.setClear(q.round) // must precede dropKeys, or Set.Hides could see neither the key nor the Clear
	q.replacedByClear += len(q.keys)
	q.dropKeys()
}

func (q *Queue) dropKeys() {
	for key, k := range q.keys {
		q.account(Key{key, k.route}, -1)
	}
	q.keys = make(map[string]pendingKey) // reallocate, because a Go map never shrinks
}

func (q *Queue) setClear(round uint64) {
	if q.clearRound == 0 && round != 0 {
		q.set.clears.Add(1)
	} else if q.clearRound != 0 && round == 0 {
		q.set.clears.Add(-1)
		q.replacedByClear = 0
	}
	q.clearRound = round
}
