//go:build !linux

package clock

import "time"

// System is the [Source] backed by the operating system's clocks.
type System struct{}

// Now implements [Source].
func (System) Now() time.Time { return time.Now() }

// Elapsed implements [Source]. On systems other than Linux it may exclude time spent suspended, so after a
// suspension, expired entries may remain visible until the next timestamp arrives.
func (System) Elapsed() time.Duration { return time.Since(start) }

var start = time.Now()
