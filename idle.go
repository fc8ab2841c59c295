package imdgo

import (
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/command"
)

// MaxIdle is a [MapOption]. An entry that nobody uses for this time is gone. An entry that is used
// at least once in three quarters of this time stays, while its node reaches the leader. Get,
// GetMany, Read, GetOrLoad, GetOrLoadMany and writes are uses, on every node. TTL, All, Snapshot,
// Watch and the management API are not. Minimum: more than 0.
//
// A read never waits for the option. If less than three quarters of the time are left, the node
// renews the deadline in the background. So an entry costs one write per quarter of the time.
//
// The option excludes [TTL]: a write with a TTL, Expire and Persist return ErrInvalid, and
// [WithDefaultTTL] does not count for the map. Open the map with the same MaxIdle on all nodes.
type MaxIdle time.Duration

func (d MaxIdle) applyMap(s *mapSettings) error {
	if s.idle = time.Duration(d); d <= 0 {
		return invalid("MaxIdle(%v): it must be positive", time.Duration(d))
	}
	s.declare = append(s.declare, command.Option{Field: command.FieldTTL, Value: uint64(d)})
	return nil
}

var errIdle = invalid("a TTL in a map with MaxIdle: each use sets the deadline of its entries")

const (
	// maxRenewers is the maximum number of renewals that are under way on a node.
	maxRenewers = 256
	// maxRenewalBytes is the maximum memory of the renewals that wait. Each takes renewalCost and
	// its key. If a renewal finds no room, or fails, the next read of the entry repeats it.
	maxRenewalBytes = 8 << 20
	renewalCost     = 128
)

// renewal is an entry that a read has found with too little time left.
type renewal struct {
	shard *shard
	key   string
	idle  time.Duration
}

// renewals are the renewals of a node.
type renewals struct {
	mu       sync.Mutex           // guards the fields below
	open     map[renewal]struct{} // those in the queue, and those that are under way
	queue    []renewal
	bytes    int
	renewers int
}

// use counts the read of an entry whose deadline is less than lead ahead. It returns false if the
// entry has expired.
func (m *schema[K, V]) use(s *shard, key string, deadline int64) bool {
	if m.cache.node.Passed(deadline) {
		return false
	}
	if m.idle != 0 {
		m.cache.renewals.add(renewal{s, key, m.idle})
	}
	return true
}

func (r *renewals) add(n renewal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.open[n]; known || r.bytes > maxRenewalBytes {
		return
	}
	if r.open == nil {
		r.open = make(map[renewal]struct{})
	}
	r.open[n], r.bytes = struct{}{}, r.bytes+renewalCost+len(n.key)
	if r.renewers == maxRenewers {
		r.queue = append(r.queue, n)
	} else if n.shard.cache.background.start(func() { r.run(n) }) {
		r.renewers++
	}
}

// run renews one entry after the other, until the queue is empty.
func (r *renewals) run(n renewal) {
	for more := true; more; n, more = r.next(n) {
		// The operation creates no entry, and the metrics count its failure.
		_, _ = n.shard.do(n.shard.cache.background.closing, command.SetTTL, "renewing", len(n.key),
			func(dst []byte, patience uint64) []byte {
				return command.AppendSetTTL(dst, patience, n.shard.target, n.key, int64(n.idle))
			})
	}
}

func (r *renewals) next(done renewal) (n renewal, more bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.open, done)
	if r.bytes -= renewalCost + len(done.key); len(r.queue) == 0 {
		r.queue, r.renewers = nil, r.renewers-1
		return n, false
	}
	n, r.queue = r.queue[0], r.queue[1:]
	return n, true
}
