package main

import (
	"math"
	"math/rand/v2"
)

// A pattern says which keys the calls of a round get, and what the side holds before the round.
type pattern int

const (
	stored   pattern = iota // keys that are stored and stay so, in random order
	absent                  // keys that are never stored, beside those that are
	fresh                   // new keys, in an empty map; each call stores its keys
	consumed                // new keys that have just been stored; each call removes its keys
	emptied                 // a single call, which removes all entries
	once                    // a single call, because it is slow or disturbs the next one
)

// maxNewKeys limits the new keys of a round, so that otter's map stays about as small as imdgo's.
const maxNewKeys = 2000

// A source prepares the rounds of one side. The sources of both sides draw the same keys.
type source struct {
	side
	*fixture
	random *rand.Rand
	cycle  []string // the keys of a pattern that repeats them
	next   int      // an index into cycle
}

func newSource(f *fixture, s side) *source {
	src := &source{side: s, fixture: f, random: rand.New(rand.NewPCG(f.seed, 1))}
	if f.pattern == fresh || f.pattern == consumed {
		return src
	}
	src.store(f.keys)
	keys := f.keys
	if f.pattern == absent {
		keys = newKeys(src.random, len(keys), f.keySize)
	}
	for len(src.cycle) < 4000 { // too long for the CPU to learn the order
		for _, i := range src.random.Perm(len(keys)) {
			src.cycle = append(src.cycle, keys[i])
		}
	}
	src.cycle = packed(src.cycle)
	return src
}

func (s *source) store(keys []string) {
	if s.fill != nil {
		s.fill(keys)
	}
	s.finish()
	await("the entries to be stored", func() bool { return s.hasStored(len(keys)) })
}

func (s *source) finish() {
	if s.flush != nil {
		s.flush()
	}
}

// maxCalls returns the greatest number of calls in a round.
func (s *source) maxCalls() int {
	switch s.pattern {
	case fresh, consumed:
		return maxNewKeys / s.batch
	case emptied, once:
		return 1
	}
	return math.MaxInt32
}

// prepare sets the side up for some calls and returns their keys, in pieces.
func (s *source) prepare(calls int) (pieces [][]string) {
	switch s.pattern {
	case fresh:
		s.clear()
		s.finish()
		return [][]string{newKeys(s.random, calls*s.batch, s.keySize)}
	case consumed:
		keys := newKeys(s.random, calls*s.batch, s.keySize)
		s.store(keys)
		return [][]string{packed(keys)}
	case emptied:
		s.store(s.keys)
	}
	for missing := calls * s.batch; missing > 0; {
		end := min(s.next+missing, len(s.cycle))
		pieces = append(pieces, s.cycle[s.next:end])
		missing -= end - s.next
		s.next = end % len(s.cycle)
	}
	return pieces
}

// hasStored reports whether the side holds the n entries that it has been given.
func (s *source) hasStored(n int) bool { return s.size == nil || s.size() >= n }

// verify fails unless a round that removes entries has removed the one under key.
func (s *source) verify(key string) {
	removes := s.pattern == consumed || s.pattern == emptied
	if removes && s.has != nil {
		await("the last entry to be removed", func() bool { return !s.has(key) })
	}
}
