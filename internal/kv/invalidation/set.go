package invalidation

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
)

// A Set holds pending invalidations. There is one set for the keys of each map, and one for all tags.
// An invalidation is pending until this node has seen it applied. Reads treat the affected entries as
// missing. The zero value is an empty set.
//
// A reader must consult the set before it looks a key up. In the opposite order, it could find the stale
// entry, the removal could then be applied and leave the set, and the reader would return the stale entry.
type Set struct {
	active atomic.Bool // whether queues is non-empty; if it is false, a read checks nothing else

	// AllShards means that each key is queued for all shards, as tags are, and yet counts as one invalidation.
	AllShards bool

	// In an application that invalidates constantly, the set is almost always active. clears counts the
	// pending Clears, and buckets counts the pending keys by hash, so that the readers of other keys can
	// skip the mutex.
	clears  atomic.Int32
	buckets [256]atomic.Int32

	mu     sync.RWMutex // guards queues and their fields
	queues []*Queue
}

// IsActive reports whether anything is pending. It is a single atomic load, with which most reads skip [Set.Hides].
func (s *Set) IsActive() bool { return s.active.Load() }

// Hides reports whether reads of a shard must treat key as missing because its invalidation is pending.
func (s *Set) Hides(at Position, key string) bool {
	if s.bucket(key).Load() == 0 && s.clears.Load() == 0 { // the order of the loads matters; see Queue.collapse
		return false
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, q := range s.queues {
		if q.at.Overlaps(at) && q.contains(key) {
			return true
		}
	}
	return false
}

func (s *Set) bucket(key string) *atomic.Int32 {
	return &s.buckets[xxhash.Sum64String(key)%uint64(len(s.buckets))]
}

// A Snapshot holds the invalidations of one shard that were pending at some time.
type Snapshot struct {
	keys  map[string]pendingKey
	clear bool
}

// Snapshot returns a copy of the pending invalidations of a shard.
func (s *Set) Snapshot(at Position) Snapshot {
	all := Snapshot{keys: make(map[string]pendingKey)}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, q := range s.queues {
		if q.at.Overlaps(at) {
			maps.Copy(all.keys, q.keys)
			all.clear = all.clear || q.clearRound != 0
		}
	}
	return all
}

// Hides reports whether key was hidden when the snapshot was taken.
func (s Snapshot) Hides(key string) bool {
	_, ok := s.keys[key]
	return ok || s.clear
}

// Tickets returns tickets for all pending removals of a shard. The caller need not await them.
func (s *Set) Tickets(at Position) (tickets []Ticket) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, q := range s.queues {
		if q.at.Overlaps(at) {
			tickets = append(tickets, Ticket{queue: q, round: q.round})
		}
	}
	return tickets
}

// collapse replaces the keys of all failing queues with Clears, and returns one of the set's removers.
func (s *Set) collapse() Remover {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, q := range s.queues {
		if q.failing {
			q.collapse()
		}
	}
	return s.queues[0].remover
}
