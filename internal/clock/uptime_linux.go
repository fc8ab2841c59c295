package clock

import (
	"sync/atomic"
	"time"
)

// maxError is the maximum by which uptime is behind the kernel's clock.
const maxError = 100 * time.Microsecond

// uptime follows a clock that counts suspensions, and seldom reads it. Each reading is a system
// call, and a lone write would make 13 of them.
//
// Go reads two other clocks without a system call. Its monotonic clock stands still during a
// suspension, and the wall clock goes on. So while the distance between those two stays the same,
// there has been no suspension. The wall clock only says when to ask the kernel. It adds nothing to
// the result, so a wrong wall clock does no harm.
type uptime struct {
	awake  func() time.Duration // Go's monotonic clock
	kernel func() time.Duration // the clock that counts suspensions

	ahead    atomic.Int64 // kernel minus awake; it only grows
	distance atomic.Int64 // the wall clock minus awake, when ahead was measured
}

// elapsed returns the kernel's time at a moment at which Go's two clocks showed wall and awake.
func (u *uptime) elapsed(wall int64, awake time.Duration) time.Duration {
	distance := wall - int64(awake)
	if time.Duration(distance-u.distance.Load()).Abs() <= maxError {
		return awake + time.Duration(u.ahead.Load())
	}
	// If awake were read first, a goroutine that waits for the processor between the two readings
	// would take its wait for a suspension.
	kernel := u.kernel()
	after := u.awake()
	for ahead := u.ahead.Load(); int64(kernel-after) > ahead; ahead = u.ahead.Load() {
		u.ahead.CompareAndSwap(ahead, int64(kernel-after))
	}
	if after-awake <= maxError { // else the goroutine has waited, and the next call measures again
		u.distance.Store(distance)
	}
	return after + time.Duration(u.ahead.Load())
}
