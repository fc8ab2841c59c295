package kv

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// pendingKeyCost is the memory that a pending key uses in addition to its own length, in bytes.
const pendingKeyCost = 96

// pendingSet holds pending invalidations. There is one set for the keys of each map, and one for all tags.
// An invalidation is pending until this node has seen it applied. Reads treat the affected entries as
// missing.
//
// A reader must consult the set before it looks a key up. In the opposite order, it could find the stale
// entry, the removal could then be applied and leave the set, and the reader would return the stale entry.
type pendingSet struct {
	active atomic.Bool // whether queues is non-empty; if it is false, a read checks nothing else
	// In an application that invalidates constantly, the set is almost always active. clears counts the
	// pending Clears, and buckets counts the pending keys by hash, so that the readers of other keys can
	// skip the mutex.
	clears  atomic.Int32
	buckets [256]atomic.Int32

	mu     sync.RWMutex // guards queues and their fields
	queues []*removalQueue
}

// A remover removes the entries that the keys of a pendingSet refer to. It is a [Map] or the [tagRemover].
type remover interface {
	// set returns the set that holds the remover's pending keys.
	set() *pendingSet
	// sharesQueue reports whether this remover can also send the keys of other, which uses the same
	// pendingSet.
	sharesQueue(other remover) bool
	// outageAt returns [Shard.Outage] for the shard at a position.
	outageAt(position) uint64
	// remove removes keys from a shard, or clears the shard if keys is empty. It returns the removed keys.
	remove(ctx context.Context, at position, keys []Key) (removed []string, err error)
	// logField returns the field that identifies the set in a log line.
	logField() (key, value string)
}

// removalQueue holds the pending removals of one shard. It exists while a goroutine sends them.
//
// Removals are numbered by round. Each attempt to send them starts a new round, and completes only the
// removals of earlier rounds. A key that is invalidated again during an attempt therefore stays pending.
// That is necessary because its value in the data source may have changed after the first removal was
// applied.
type removalQueue struct {
	store *Store
	remover
	position

	keys            map[string]pendingKey
	bytes           int64     // memory used by keys
	clearRound      uint64    // the round of the pending Clear; 0 if there is none
	replacedByClear int       // the number of invalidations that the Clear replaced
	oldestAt        time.Time // lower bound on when the oldest pending removal was added
	failing         bool      // after a failed attempt, or in an outage; Store.maxPendingBytes then limits bytes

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

// position identifies a shard by its index and the total number of shards. Until a node knows the
// partitions, it treats a map as a single shard.
type position struct{ index, total int }

// overlaps reports whether two shards may share keys.
func (p position) overlaps(other position) bool {
	return p.total != other.total || p.index == other.index
}

func (p *pendingSet) bucket(key string) *atomic.Int32 {
	return &p.buckets[xxhash.Sum64String(key)%uint64(len(p.buckets))]
}

// Hides reports whether reads must treat key as missing because its invalidation is pending.
func (s *Shard) Hides(key string) bool {
	return s.pending.active.Load() && s.pending.hides(s.position, key)
}

func (p *pendingSet) hides(at position, key string) bool {
	if p.bucket(key).Load() == 0 && p.clears.Load() == 0 { // the order of the loads matters; see collapse
		return false
	}
	p.mu.RLock()
	defer p.mu.RUnlock()
	for _, q := range p.queues {
		if q.overlaps(at) && q.contains(key) {
			return true
		}
	}
	return false
}

// Hider combines [Shard.Hides] and [Shard.HidesTags] for a reader that looks up many entries before it
// checks them. The returned function also hides the keys and tags that were pending when Hider was called.
func (s *Shard) Hider() func(key string, tags command.Tags) bool {
	keysBefore, tagsBefore := s.pending.copyAt(s.position), s.Store.tags.pending.copyAt(s.tagPosition())
	return func(key string, tags command.Tags) bool {
		for tag := range tags.Keys() {
			if tagsBefore.contains(string(tag)) {
				return true
			}
		}
		return keysBefore.contains(key) || s.Hides(key) || s.HidesTags(tags)
	}
}

// copyAt returns a queue with copies of the pending removals of a shard.
func (p *pendingSet) copyAt(at position) *removalQueue {
	all := &removalQueue{keys: make(map[string]pendingKey)}
	p.mu.RLock()
	defer p.mu.RUnlock()
	for _, q := range p.queues {
		if q.overlaps(at) {
			maps.Copy(all.keys, q.keys)
			all.clearRound = max(all.clearRound, q.clearRound)
		}
	}
	return all
}

// The caller of the methods below holds the set's mutex.

func (q *removalQueue) contains(key string) bool {
	_, ok := q.keys[key]
	return ok || q.clearRound != 0
}

func (q *removalQueue) add(key Key) {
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
	q.keys[key.Encoded] = pendingKey{key.route, q.round}
}

func (q *removalQueue) account(key Key, n int) {
	size := pendingKeyCost + len(key.Encoded)
	if key.route != key.Encoded {
		size += len(key.route)
	}
	q.bytes += int64(n * size)
	q.set().bucket(key.Encoded).Add(int32(n))
}

// complete removes a key, unless it was added again after the given round.
func (q *removalQueue) complete(key string, round uint64) {
	if k, ok := q.keys[key]; ok && k.round <= round {
		delete(q.keys, key)
		q.account(Key{key, k.route}, -1)
	}
}

// collapse replaces all keys with a Clear.
func (q *removalQueue) collapse() {
	q.setClear(q.round) // must precede dropKeys, or hides could see neither the key nor the Clear
	q.replacedByClear += len(q.keys)
	q.dropKeys()
}

func (q *removalQueue) dropKeys() {
	for key, k := range q.keys {
		q.account(Key{key, k.route}, -1)
	}
	q.keys = make(map[string]pendingKey) // reallocate, because a Go map never shrinks
}

func (q *removalQueue) setClear(round uint64) {
	if q.clearRound == 0 && round != 0 {
		q.set().clears.Add(1)
	} else if q.clearRound != 0 && round == 0 {
		q.set().clears.Add(-1)
		q.replacedByClear = 0
	}
	q.clearRound = round
}
