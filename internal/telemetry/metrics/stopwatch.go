package metrics

import (
	"sync"
	"time"
)

// readingTTL is how long after it ends a wait still affects [Stopwatch.Read].
const readingTTL = 2 * time.Second

// Stopwatch measures the duration of an operation that runs repeatedly, but never concurrently, such as a
// write to the log. Each run is called a wait. The estimate includes the wait in progress, so that a hang
// is detected.
type Stopwatch struct {
	mu             sync.Mutex    // guards the fields below
	start, end     time.Time     // start of the current wait (zero if none), and end of the last one
	previous, last time.Duration // durations of the last two completed waits
}

// Start starts a wait, unless one is in progress.
func (s *Stopwatch) Start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.start.IsZero() {
		s.start = time.Now()
	}
}

// Stop completes the wait, and returns its duration.
func (s *Stopwatch) Stop() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.previous = s.last
	s.last = time.Since(s.start)
	s.start = time.Time{}
	s.end = time.Now()
	return s.last
}

// Reset discards all waits.
func (s *Stopwatch) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.previous = 0
	s.last = 0
	s.start = time.Time{}
}

// Read estimates how long a wait currently takes, from the last two waits and the one in progress. A single
// long wait counts only half, because every machine stalls occasionally.
func (s *Stopwatch) Read() (wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.end) < readingTTL {
		wait = max(min(s.previous, s.last), s.last/2)
	}
	if !s.start.IsZero() {
		elapsed := time.Since(s.start)
		wait = max(wait, min(s.last, elapsed), elapsed/2)
	}
	return wait
}

// Last returns the duration of the last completed wait, however old.
func (s *Stopwatch) Last() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last
}
