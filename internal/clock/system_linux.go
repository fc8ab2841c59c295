package clock

import (
	"time"

	"golang.org/x/sys/unix"
)

// System is the machine's own clock.
type System struct{}

// Now implements [Source].
func (System) Now() time.Time { return time.Now() }

// Elapsed implements [Source]. It follows CLOCK_BOOTTIME, which counts the time during which
// the machine is suspended. CLOCK_MONOTONIC, which Go's time package reads, does not.
func (System) Elapsed() time.Duration {
	now := time.Now()
	if inBubble(now) { // a test uses a cache that it has created outside
		return sinceBoot()
	}
	return machine.elapsed(now.UnixNano(), now.Sub(start))
}

var (
	start   = time.Now()
	machine = uptime{awake: func() time.Duration { return time.Since(start) }, kernel: sinceBoot}
)

func sinceBoot() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		return time.Since(start) // Linux before 2.6.39 has no CLOCK_BOOTTIME
	}
	return time.Duration(t.Nano())
}
