package clock

import "time"

// Default returns the clock of a node for which the user has set none: the machine's own clock. In
// a bubble of testing/synctest, it returns the clock of the bubble. CLOCK_BOOTTIME does not follow
// the time of a bubble, so no entry would expire there.
func Default() Source {
	if now := time.Now(); inBubble(now) {
		return bubble{now}
	}
	return System{}
}

// inBubble reports whether a result of time.Now is fake. Only then it has no monotonic reading.
func inBubble(now time.Time) bool { return now == now.Round(0) }

// bubble is the clock of a synctest bubble.
type bubble struct{ start time.Time }

// Now implements [Source].
func (bubble) Now() time.Time { return time.Now() }

// Elapsed implements [Source].
func (b bubble) Elapsed() time.Duration { return time.Since(b.start) }
