package local

import (
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/node"
)

// generationSize is the number of keys in a generation of [Superseded]. Each takes about 60 bytes.
const generationSize = 4096

// Superseded records for which keys this node has had a newer value than the replicated entry, and when that value's
// load started. The record outlasts the value, so that readers do not return to the older entry.
//
// It keeps two generations of keys per map. When it forgets a generation, it errs on the safe side, and assumes that
// all keys of the map had a value as new as any in that generation. The zero value is empty, and safe for concurrent
// use.
type Superseded struct {
	inUse atomic.Bool // spares most readers the mutex

	mu   sync.Mutex
	maps map[string]*generations
}

type generations struct {
	current, previous map[uint64]node.Moment // by the hash of the key
	forgotten         node.Moment            // the latest moment in the generations before those
}

// Add records a value whose load started at the given moment.
func (s *Superseded) Add(k Key, start node.Moment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.maps == nil {
		s.maps = make(map[string]*generations)
		s.inUse.Store(true)
	}
	g := s.maps[k.Map]
	if g == nil {
		g = &generations{current: make(map[uint64]node.Moment)}
		s.maps[k.Map] = g
	}
	if len(g.current) == generationSize {
		g.rotate()
	}
	hash := xxhash.Sum64String(k.Key)
	g.current[hash] = later(g.current[hash], start)
}

func (g *generations) rotate() {
	for _, start := range g.previous {
		g.forgotten = later(g.forgotten, start)
	}
	g.previous = g.current
	g.current = make(map[uint64]node.Moment)
}

// IsEmpty reports whether nothing has been added. It takes no lock.
func (s *Superseded) IsEmpty() bool { return !s.inUse.Load() }

// Latest returns a moment no earlier than any that was added for a key. It reports false if there is none.
func (s *Superseded) Latest(k Key) (start node.Moment, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.maps[k.Map]; g != nil {
		hash := xxhash.Sum64String(k.Key)
		start = later(g.forgotten, later(g.previous[hash], g.current[hash]))
	}
	return start, !start.At.IsZero()
}

func later(a, b node.Moment) node.Moment {
	if a.At.After(b.At) {
		return a
	}
	return b
}
