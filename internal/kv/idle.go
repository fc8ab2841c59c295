package kv

import (
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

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
	shard *Shard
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
func (s *Shard) renewals() *renewals {
	r, ok := s.Store.renewals.Load(s.Group)
	if !ok {
		limit := maxRenewers
		if s.Part != nil {
			limit /= len(s.Store.Node.Partitions().All())
		}
		r, _ = s.Store.renewals.LoadOrStore(s.Group, &renewals{limit: limit, open: make(map[renewal]struct{})})
	}
	return r.(*renewals)
}

// use counts the read of an entry whose deadline is less than lead ahead. It returns false if the
// entry has expired.
func (m *Map) use(s *Shard, key string, deadline int64) bool {
	if m.Store.Node.Passed(deadline) {
		return false
	}
	if m.Idle != 0 {
		s.renewals().add(renewal{s, key, m.Idle})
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
	} else if n.shard.Store.Background.Start(func() { r.run(n) }) {
		r.renewers++
	}
}

// run renews one entry after the other, until the queue is empty.
func (r *renewals) run(n renewal) {
	for more := true; more; n, more = r.next(n) {
		// A renewal does not declare the map's options, so it creates neither an entry nor a map.
		s := n.shard
		_, err := s.perform(s.Store.Background.Closing, len(n.key), func(dst []byte, patience uint64) []byte {
			return command.AppendSetTTL(dst, patience, s.Target, n.key, int64(n.idle))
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
