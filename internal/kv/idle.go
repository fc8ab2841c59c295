package kv

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// MaxIdle(d) is implemented as a TTL of 4/3 d. A read renews the entry, which means that it extends the
// expiry, when less than 7/6 d is left. A read that does not renew thus leaves at least 7/6 d: d until the
// next read, and d/6 for that read's renewal to be committed.
//
// Each shard queues its renewals and keeps one batch in flight, so a Raft group without a leader does not
// delay the others. As long as the group commits renewals, a full queue drops none. Instead, a read of the
// local replica marks the entry, and a later scan renews the marked entries. A read from another node has
// no local entry to mark, so it waits for space in the queue.

const (
	// maxRenewalBytes limits the size of a map's queued renewals, and separately that of its renewals in
	// flight. The limit is divided evenly among the partitions. Each renewal counts as renewalOverhead plus
	// the length of its key, which keeps the number of keys in a batch below command.MaxElements.
	maxRenewalBytes = 1 << 20
	renewalOverhead = 64
	// renewalRetryInterval keeps retries from spinning while writes fail fast.
	renewalRetryInterval = 50 * time.Millisecond
	// renewalStallTimeout is the time without a committed renewal after which remote reads stop
	// waiting for a full queue, and drop their renewals.
	renewalStallTimeout = time.Second
)

// IdleTTL returns the TTL of the entries in a map with MaxIdle(d).
func IdleTTL(d time.Duration) time.Duration { return d + min(d/3, math.MaxInt64-d) }

// renewThreshold returns the remaining TTL, in nanoseconds, below which a read renews an entry.
func renewThreshold(idle time.Duration) int64 {
	d := min(int64(idle), command.MaxTime)
	return d + d/6
}

// A renewer implements MaxIdle for one handle: it renews the entries that the handle reads.
type renewer struct {
	engine    *Engine
	idle      time.Duration // 0 if the map has no MaxIdle
	threshold int64         // a read renews an entry whose TTL is below this many nanoseconds; 0 without MaxIdle
}

// needsRenewal reports whether a read must renew an entry with the given expiry.
func (r *renewer) needsRenewal(expiry int64) bool {
	return r.idle != 0 && expiry != 0 && r.engine.node.Expired(expiry-r.threshold)
}

// renewedExpiry returns the new expiry for an entry that is being read now.
func (r *renewer) renewedExpiry() int64 {
	now, _ := r.engine.node.Time()
	return now + min(int64(IdleTTL(r.idle)), math.MaxInt64-now)
}

// renewLocal renews an entry of the local replica if necessary. It does not wait.
func (r *renewer) renewLocal(s *Shard, e *store.Entry, v *store.Value) {
	if r.needsRenewal(v.Expiry()) {
		r.engine.renewals.add(r, s, e.Key(), e)
	}
}

// renew renews the entry that a read returned, if necessary. It fails if ctx is done while it waits
// for space in the queue.
func (r *renewer) renew(ctx context.Context, h *Hit) error {
	if e, v := h.Local(); e != nil {
		r.renewLocal(h.Shard, e, v)
		return nil
	}
	if !r.needsRenewal(h.Expiry) {
		return nil
	}
	ctx, cancel := r.engine.WithTimeout(ctx)
	defer cancel()
	for {
		drained, timeout := r.engine.renewals.add(r, h.Shard, h.Key, nil)
		if drained == nil {
			return nil
		}
		select {
		case <-drained:
		case <-time.After(timeout):
		case <-ctx.Done():
			return errs.WithContext(ctx, errs.ErrTimeout)
		}
	}
}

// renewals holds the active queues. Each runs a goroutine, which removes the queue once it is empty.
type renewals struct {
	mu     sync.Mutex // guards queues and their mutable fields
	queues map[renewalQueueID]*renewalQueue
}

// renewalQueueID is the same for all handles of a shard with the same MaxIdle.
type renewalQueueID struct {
	table *fsm.Table
	kind  command.MapType
	idle  time.Duration
}

type renewalQueue struct {
	renewer *renewer
	shard   *Shard
	limit   int // maximum size of a batch, in bytes

	pending, inflight renewalBatch
	hasMarkedEntries  bool        // entries have been marked for renewal since the last scan started
	drained           wait.Signal // broadcast when the pending batch is dequeued
	lastProgress      time.Time   // when the queue was created or last committed a renewal
}

// renewalBatch is a set of keys and the expiry to extend them to. The expiry is computed at the latest
// read, not at commit time, so retrying the batch does not extend it further.
type renewalBatch struct {
	keys   map[string]struct{}
	bytes  int
	expiry int64
}

func (b *renewalBatch) contains(key string) bool {
	_, ok := b.keys[key]
	return ok
}

// add adds key, and reports false if that would exceed limit. An empty batch accepts any key.
func (b *renewalBatch) add(key string, expiry int64, limit int) bool {
	if !b.contains(key) {
		bytes := b.bytes + renewalOverhead + len(key)
		if b.keys == nil {
			b.keys = make(map[string]struct{})
		} else if bytes > limit {
			return false
		}
		b.keys[strings.Clone(key)] = struct{}{}
		b.bytes = bytes
	}
	b.expiry = max(b.expiry, expiry)
	return true
}

// add queues the renewal of key. e is the key's entry in the local replica, or nil if it was read from
// another node. A non-nil drained means that the queue is full: the caller must call add again once drained
// is closed or the timeout has elapsed.
func (all *renewals) add(r *renewer, s *Shard, key string,
	e *store.Entry) (drained <-chan struct{}, timeout time.Duration) {
	expiry := r.renewedExpiry()
	all.mu.Lock()
	defer all.mu.Unlock()
	q := all.queue(r, s)
	if q == nil {
		return nil, 0
	}
	if q.inflight.contains(key) && !r.needsRenewal(q.inflight.expiry) {
		return nil, 0
	}
	added := q.pending.add(key, expiry, q.limit)
	if added {
		return nil, 0
	}
	if e != nil {
		e.MarkForRenewal()
		q.hasMarkedEntries = true
		return nil, 0
	}
	timeout = renewalStallTimeout - time.Since(q.lastProgress)
	if timeout <= 0 {
		return nil, 0
	}
	return q.drained.Next(), timeout
}

// queue returns the queue of s, and starts it if necessary. It returns nil if the cache is closing.
// The caller holds all.mu.
func (all *renewals) queue(r *renewer, s *Shard) *renewalQueue {
	id := renewalQueueID{s.Table, s.Target.Type, r.idle}
	if q := all.queues[id]; q != nil {
		return q
	}
	q := &renewalQueue{renewer: r, shard: s, limit: maxRenewalBytes / max(s.at.Total, 1), lastProgress: time.Now()}
	started := s.Engine.Go(func() { all.run(id, q) })
	if !started {
		return nil
	}
	if all.queues == nil {
		all.queues = make(map[renewalQueueID]*renewalQueue)
	}
	all.queues[id] = q
	return q
}

func (all *renewals) run(id renewalQueueID, q *renewalQueue) {
	for {
		batch, marked := all.take(id, q)
		if batch.keys == nil {
			return
		}
		all.send(q, batch)
		if marked {
			all.sendMarked(q)
		}
	}
}

// take removes and returns the pending batch. It also reports whether any entries are marked for renewal,
// which happens only if the batch is full. If the batch is empty, take removes the queue.
func (all *renewals) take(id renewalQueueID, q *renewalQueue) (batch renewalBatch, marked bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	batch = q.pending
	marked = q.hasMarkedEntries
	q.inflight = batch
	q.pending = renewalBatch{}
	q.hasMarkedEntries = false
	q.drained.Broadcast()
	if batch.keys == nil {
		delete(all.queues, id)
	}
	return batch, marked
}

// sendMarked renews the marked entries of the local replica.
func (all *renewals) sendMarked(q *renewalQueue) {
	r := q.renewer
	var batch renewalBatch
	q.shard.Table.Walk(func(e *store.Entry, v *store.Value) bool {
		// Skip expired entries. Otherwise, after an outage, this node would renew entries that it read long
		// ago.
		marked := e.TakeRenewalMark()
		if !marked || !r.needsRenewal(v.Expiry()) || unexpired(r.engine.node, e, v) == nil {
			return true
		}
		for !batch.add(e.Key(), r.renewedExpiry(), q.limit) {
			all.send(q, batch)
			batch = renewalBatch{}
		}
		return r.engine.Err() == nil
	})
	all.send(q, batch)
}

// send commits a batch, in several operations if one would be too large. It retries until the new
// expiry has passed.
func (all *renewals) send(q *renewalQueue, batch renewalBatch) {
	s := q.shard
	ctx := s.Engine.closing
	keys := slices.Collect(maps.Keys(batch.keys))
	for len(keys) > 0 && ctx.Err() == nil {
		n, size := keysThatFit(keys, s.Group.MaxOperation())
		_, err := s.submit(ctx, size, func(dst []byte, timeout uint64) []byte {
			return command.AppendRenew(dst, timeout, s.Target, int64(IdleTTL(q.renewer.idle)), batch.expiry, keys[:n])
		})
		switch {
		case err == nil:
			s.count(command.Renew, nil)
			keys = keys[n:]
			all.noteProgress(q)
		case errors.Is(err, errs.ErrMapMismatch), errors.Is(err, errs.ErrClosed),
			s.Engine.node.Remaining(batch.expiry) <= 0:
			s.count(command.Renew, err)
			return
		default:
			wait.Sleep(ctx, renewalRetryInterval)
		}
	}
}

func (all *renewals) noteProgress(q *renewalQueue) {
	all.mu.Lock()
	defer all.mu.Unlock()
	q.lastProgress = time.Now()
}

// keysThatFit returns the number and the encoded size of the leading keys that fit into limit bytes.
// The first key always does.
func keysThatFit(keys []string, limit int) (n, size int) {
	for _, key := range keys {
		if n > 0 && size+keySize(key) > limit {
			break
		}
		n++
		size += keySize(key)
	}
	return n, size
}
