package clock

import (
	"sync/atomic"
	"time"
)

// maxError is how far the result of uptime.elapsed may trail CLOCK_BOOTTIME.
const maxError = 100 * time.Microsecond

// minSuspension is less than the monotonic clock advances while the kernel suspends the machine. That clock stops only
// after all processes are frozen and the devices suspended, and restarts before they resume.
const minSuspension = 20 * time.Microsecond

// uptime tracks CLOCK_BOOTTIME, which includes time spent suspended, while rarely reading it. Each reading
// is a system call, and a single write to the cache would make 13 of them.
//
// Go reads the monotonic and wall clocks without a system call. The monotonic clock stops during a
// suspension and the wall clock does not, so as long as the offset between them is unchanged, there was no
// suspension. The wall clock only determines when to query the kernel and does not enter the result, so an
// incorrect wall clock is harmless.
type uptime struct {
	monotonic func() time.Duration // Go's monotonic clock
	boot      func() time.Duration // reads CLOCK_BOOTTIME

	bootOffset atomic.Int64 // boot minus monotonic; never decreases
	wallOffset atomic.Int64 // wall clock minus monotonic, when bootOffset was measured
	checkedAt  atomic.Int64 // a monotonic time up to which bootOffset includes all suspensions, or 0
}

// sinceRecentCheck is like elapsed, but needs only the monotonic clock, which halves the time of a busy reader. It
// reports false unless the last check is too recent for a suspension to have passed.
func (u *uptime) sinceRecentCheck(mono time.Duration) (_ time.Duration, ok bool) {
	checkedAt := time.Duration(u.checkedAt.Load())
	isRecent := 0 < checkedAt && checkedAt <= mono && mono < checkedAt+minSuspension
	return mono + time.Duration(u.bootOffset.Load()), isRecent
}

// elapsed returns the value of CLOCK_BOOTTIME, given simultaneous readings of the wall and monotonic
// clocks.
func (u *uptime) elapsed(wall int64, mono time.Duration) time.Duration {
	defer u.checkedAt.Store(int64(mono)) // last, so that a reader that sees it also sees the offset
	wallOffset := wall - int64(mono)
	if time.Duration(wallOffset-u.wallOffset.Load()).Abs() <= maxError {
		return mono + time.Duration(u.bootOffset.Load())
	}
	// Read the boot clock first. In the other order, a preemption between the two readings would look like
	// a suspension.
	boot := u.boot()
	after := u.monotonic()
	for offset := u.bootOffset.Load(); int64(boot-after) > offset; offset = u.bootOffset.Load() {
		u.bootOffset.CompareAndSwap(offset, int64(boot-after))
	}
	if after-mono <= maxError { // otherwise the goroutine was preempted, and the next call measures again
		u.wallOffset.Store(wallOffset)
	}
	return after + time.Duration(u.bootOffset.Load())
}
