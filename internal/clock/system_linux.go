package clock

import (
	"time"

	"golang.org/x/sys/unix"
)

// System is the [Source] backed by the operating system's clocks.
type System struct{}

// Now implements [Source].
func (System) Now() time.Time { return time.Now() }

// Elapsed implements [Source]. It follows CLOCK_BOOTTIME, which includes time spent suspended, unlike the
// CLOCK_MONOTONIC that package time uses.
func (System) Elapsed() time.Duration {
	if elapsed, ok := systemUptime.sinceRecentCheck(time.Since(start)); ok {
		return elapsed
	}
	now := time.Now()
	if inBubble(now) { // a test is using a cache that it created outside the bubble
		return sinceBoot()
	}
	return systemUptime.elapsed(now.UnixNano(), now.Sub(start))
}

var (
	start        = time.Now()
	systemUptime = uptime{monotonic: func() time.Duration { return time.Since(start) }, boot: sinceBoot}
)

func sinceBoot() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		return time.Since(start) // Linux before 2.6.39 lacks CLOCK_BOOTTIME
	}
	return time.Duration(t.Nano())
}
