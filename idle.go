package imdgo

import (
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// MaxIdle is a [MapOption]. An entry that nobody uses for this time is gone. To keep an entry,
// use it again within three quarters of this time, on a node that reaches the leader. Get, GetMany,
// Read, GetOrLoad, GetOrLoadMany and writes are uses, on every node. TTL, All, Snapshot, Watch and
// the management API are not. Minimum: more than 0.
//
// If a read finds that less than three quarters of the time are left, the node renews the deadline
// in the background, and the read does not wait. So an entry costs one write per quarter of the
// time. The renewal takes as long as any write, so a read in the last moment may come too late.
//
// Such a map has no [TTL]: a write with a TTL, Expire and Persist return ErrInvalid, and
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
	// maxRenewers is the maximum number of renewals that are under way for the replicated maps, and
	// for all partitions together.
	maxRenewers = 256
	// maxRenewalBytes is the maximum memory of the renewals that wait for each of them. A renewal
	// takes renewalCost and its key. If it finds no room, or fails, the next read repeats it.
	maxRenewalBytes = 32 << 10
	renewalCost     = 128
)

// renewal is an entry that a read has found with too little time left.
type renewal struct {
	shard *shard
	key   string
	idle  time.Duration
}

// renewals are the renewals in one group. So a partition without a leader holds up no other group.
type renewals struct {
	limit int // of renewers

	mu       sync.Mutex           // guards the fields below
	open     map[renewal]struct{} // those in the queue, and those that are under way
	queue    []renewal
	bytes    int
	renewers int
}

// renewals returns the renewals of the shard's group.
func (s *shard) renewals() *renewals {
	r, ok := s.cache.renewals.Load(s.group)
	if !ok {
		limit := maxRenewers
		if s.part != nil {
			limit /= len(s.cache.node.Partitions().All())
		}
		r, _ = s.cache.renewals.LoadOrStore(s.group, &renewals{limit: limit, open: make(map[renewal]struct{})})
	}
	return r.(*renewals)
}

// use counts the read of an entry whose deadline is less than lead ahead. It returns false if the
// entry has expired.
func (m *schema[K, V]) use(s *shard, key string, deadline int64) bool {
	if m.cache.node.Passed(deadline) {
		return false
	}
	if m.idle != 0 {
		s.renewals().add(renewal{s, key, m.idle})
	}
	return true
}

func (r *renewals) add(n renewal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.open[n]; known || r.bytes > r.limit*maxRenewalBytes {
		return
	}
	r.open[n], r.bytes = struct{}{}, r.bytes+renewalCost+len(n.key)
	if r.renewers == r.limit {
		r.queue = append(r.queue, n)
	} else if n.shard.cache.background.start(func() { r.run(n) }) {
		r.renewers++
	}
}

// run renews one entry after the other, until the queue is empty.
func (r *renewals) run(n renewal) {
	for more := true; more; n, more = r.next(n) {
		// A renewal does not declare the map's options, so it creates neither an entry nor a map.
		s := n.shard
		_, err := s.perform(s.cache.background.closing, len(n.key), func(dst []byte, patience uint64) []byte {
			return command.AppendSetTTL(dst, patience, s.target, n.key, int64(n.idle))
		})
		if err != errNotDeclared {
			s.count(command.SetTTL, err)
		}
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
