package metrics

import (
	"sync"
	"time"
)

// maxReading is how long a wait counts after its end.
const maxReading = 2 * time.Second

// Stopwatch measures waits that follow each other, such as the writes to a log. It also counts the
// wait that has not ended yet, so it notices something that hangs.
type Stopwatch struct {
	mu           sync.Mutex // guards the fields below
	began, ended time.Time  // began is zero between two waits
	before, last time.Duration
}

// Start begins a wait, unless one is under way.
func (s *Stopwatch) Start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.began.IsZero() {
		s.began = time.Now()
	}
}

// Stop ends the wait, and returns its length.
func (s *Stopwatch) Stop() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.before, s.last, s.began, s.ended = s.last, time.Since(s.began), time.Time{}, time.Now()
	return s.last
}

// Reset forgets all waits.
func (s *Stopwatch) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.before, s.last, s.began = 0, 0, time.Time{}
}

// Read returns how long a wait takes at the moment. A single long wait counts half, because every
// machine pauses now and then.
func (s *Stopwatch) Read() (wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.ended) < maxReading {
		wait = max(min(s.before, s.last), s.last/2)
	}
	if open := time.Since(s.began); !s.began.IsZero() {
		wait = max(wait, min(s.last, open), open/2)
	}
	return wait
}

// Last returns the length of the last wait that has ended, however long ago.
func (s *Stopwatch) Last() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last
}
