package clock

import (
	"testing"
	"testing/synctest"
	"time"
)

// fakeMachine simulates the three clocks of a machine.
type fakeMachine struct {
	uptime
	wall, running, suspended time.Duration
	calls                    int           // number of system calls
	before, after            time.Duration // preemption before and after the next system call
}

func newFakeMachine() *fakeMachine {
	c := &fakeMachine{wall: 50 * 365 * 24 * time.Hour, suspended: time.Hour}
	c.monotonic = func() time.Duration { return c.running }
	c.boot = func() time.Duration {
		c.calls++
		c.run(c.before)
		defer c.run(c.after)
		c.before, c.after = 0, 0
		return c.running + c.suspended
	}
	return c
}

func (c *fakeMachine) run(d time.Duration)     { c.wall, c.running = c.wall+d, c.running+d }
func (c *fakeMachine) suspend(d time.Duration) { c.wall, c.suspended = c.wall+d, c.suspended+d }
func (c *fakeMachine) read() time.Duration     { return c.elapsed(int64(c.wall), c.running) }

func TestUptimeQueriesKernelOnlyAfterJump(t *testing.T) {
	c := newFakeMachine()
	for _, step := range []struct {
		name  string
		do    func()
		calls int
	}{
		{"initially", func() {}, 1},
		{"a day later", func() { c.run(24 * time.Hour) }, 0},
		{"immediately after a suspension", func() { c.suspend(time.Minute) }, 1},
		{"after a suspension of a millisecond", func() { c.suspend(time.Millisecond) }, 1},
		{"after the wall clock was set forward", func() { c.wall += time.Hour }, 1},
		{"after the wall clock was set back", func() { c.wall -= 2 * time.Hour }, 1},
	} {
		step.do()
		c.calls = 0
		for range 3 {
			if got, want := c.read(), c.running+c.suspended; got != want {
				t.Errorf("%s: elapsed() = %v, want %v", step.name, got, want)
			}
		}
		if c.calls != step.calls {
			t.Errorf("%s: %d system calls, want %d", step.name, c.calls, step.calls)
		}
	}
}

func TestMonotonicClockSufficesOnlyJustAfterACheck(t *testing.T) {
	c := newFakeMachine()
	c.run(time.Microsecond)
	if _, ok := c.sinceRecentCheck(c.running); ok {
		t.Error("it suffices before the first check")
	}
	c.read()
	c.run(time.Microsecond)
	if got, ok := c.sinceRecentCheck(c.running); !ok || got != c.running+c.suspended {
		t.Errorf("a microsecond later: %v, %v, want %v, true", got, ok, c.running+c.suspended)
	}
	c.run(time.Millisecond) // freezing the processes
	c.suspend(time.Minute)
	if _, ok := c.sinceRecentCheck(c.running); ok {
		t.Error("it suffices after a suspension")
	}
}

func TestPreemptionIsNotMistakenForSuspension(t *testing.T) {
	for _, waits := range [][2]time.Duration{{time.Second, 0}, {0, time.Second}} {
		c := newFakeMachine()
		first := c.read()
		c.suspend(time.Minute)
		c.before, c.after = waits[0], waits[1]
		if got := c.read(); got < first+time.Minute || got > c.running+c.suspended {
			t.Errorf("preemptions %v: advanced by %v during a one-minute suspension", waits, got-first)
		}
		if got, want := c.read(), c.running+c.suspended; got != want {
			t.Errorf("preemptions %v: the next reading is %v, want %v", waits, got, want)
		}
	}
}

func TestSystemFollowsTheKernel(t *testing.T) {
	check := func(t *testing.T) {
		System{}.Elapsed()
		before, got, after := sinceBoot(), System{}.Elapsed(), sinceBoot()
		if got < before-time.Second || got > after {
			t.Errorf("Elapsed() = %v, want between %v and %v", got, before, after)
		}
	}
	synctest.Test(t, check) // Go's clocks are fake here, which must not affect later readings
	check(t)
}
