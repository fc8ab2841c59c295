package clock

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// manualSource advances only when a test sets it.
type manualSource struct{ elapsed time.Duration }

func (*manualSource) Now() time.Time           { return time.Time{} }
func (c *manualSource) Elapsed() time.Duration { return c.elapsed }

func TestTimeIsUnknownBeforeFirstTimestamp(t *testing.T) {
	c := &Clock{Source: &manualSource{}}
	if c.Known() || c.Now() != 0 || !c.Passed(1<<62) {
		t.Errorf("Known() = %v, Now() = %d; want false, 0, and every expiry passed", c.Known(), c.Now())
	}
}

func TestTimeAdvancesBetweenTimestamps(t *testing.T) {
	source := &manualSource{}
	c := &Clock{Source: source}
	c.Observe(1000)
	source.elapsed = 30
	if c.Now() != 1030 {
		t.Errorf("Now() = %d, want 1030", c.Now())
	}
	c.Observe(1100) // a timestamp corrects the drift
	source.elapsed = 40
	if c.Now() != 1110 {
		t.Errorf("Now() = %d, want 1110", c.Now())
	}
}

// A timestamp that was delayed longer than its predecessor must not move Now backward.
func TestTimeNeverGoesBack(t *testing.T) {
	source := &manualSource{}
	c := &Clock{Source: source}
	c.Observe(1000)
	source.elapsed = 500
	before := c.Now()
	c.Observe(1200)
	if c.Now() != before {
		t.Errorf("Now() changed from %d to %d", before, c.Now())
	}
	source.elapsed = 900
	if c.Now() != 1890 {
		t.Errorf("Now() = %d, want 1890: set back by 2%% of the first 500 ns", c.Now())
	}
}

// Under full load a batch is always in flight, and each takes 10 ns to commit. A clock that restarted from
// each timestamp would stall.
func TestLeaderClockAdvancesUnderFullLoad(t *testing.T) {
	source := &manualSource{}
	c := &Clock{Source: source}
	first := c.NextTimestamp(0)
	for range 100 {
		source.elapsed += 10
		c.Observe(c.lastIssued.Load())
		c.NextTimestamp(0)
	}
	if passed := c.Now() - first; passed != 1000 {
		t.Errorf("the clock advanced by %d ns in 1000 ns, want 1000", passed)
	}
}

func TestTimestampIsNeverBelowApplied(t *testing.T) {
	c := &Clock{Source: &manualSource{}}
	c.Observe(1000)
	if s := c.NextTimestamp(5000); s != 5000 {
		t.Errorf("timestamp = %d, want 5000", s)
	}
	if s := (&Clock{Source: &manualSource{}}).NextTimestamp(0); s < 1 {
		t.Errorf("a cluster's first timestamp is %d, want at least 1", s)
	}
}

// Reads consult the precise clock when an expiry is near, so the coarse clock's tick does not prolong the
// visibility of an expired entry.
func TestExpiryIsPrecise(t *testing.T) {
	source := &manualSource{}
	c := &Clock{Source: source}
	c.Observe(1)
	expiry := c.Now() + int64(700*time.Millisecond)
	source.elapsed = 700*time.Millisecond - 1
	if c.Passed(expiry) {
		t.Error("Passed = true before the expiry")
	}
	source.elapsed++
	if !c.Passed(expiry) {
		t.Error("Passed = false at the expiry, with a coarse clock 700 ms behind")
	}
}

// A node is promoted to voter, and the leader dies before its next timestamp. The node knows the time only
// from the log that it has replayed.
func TestNewLeaderCountsTimeSinceFloor(t *testing.T) {
	source := &manualSource{}
	c := &Clock{Source: source}
	c.RaiseFloor(1000)
	source.elapsed = 3000
	c.RaiseFloor(2000) // older than the known floor
	if s := c.NextTimestamp(1500); s != 4000 {
		t.Errorf("timestamp = %d, want the floor plus the elapsed time", s)
	}
}

// A restarted node requests the time from the leader, and is then isolated by a network partition. A
// timestamp that was in flight arrives seconds later. If the node took that stale timestamp for the current
// time and became the leader, every expiry would be postponed.
func TestLateFirstTimestampRespectsFloor(t *testing.T) {
	source := &manualSource{}
	c := &Clock{Source: source}
	c.RaiseFloor(1000)
	source.elapsed = 3000
	c.Observe(1100)
	if c.Now() != 4000 {
		t.Errorf("Now() = %d, want the floor plus the elapsed time", c.Now())
	}
}

// A lagging replica applies a series of old timestamps, during which its time must keep advancing.
func TestTimeAdvancesWhileReplicaLags(t *testing.T) {
	source := &manualSource{}
	c := &Clock{Source: source}
	c.Observe(int64(time.Second))
	source.elapsed = 5 * time.Second
	for timestamp := 2 * time.Second; timestamp < 6*time.Second; timestamp += time.Second {
		c.Observe(int64(timestamp))
		source.elapsed += 10 * time.Millisecond
	}
	if got := time.Duration(c.Now()); got != 6*time.Second+40*time.Millisecond {
		t.Errorf("Now() = %v, want 6.04s", got)
	}
}

// The replica takes 10 ms per entry, while the leader logs one every millisecond.
func TestClockOfSlowReplicaKeepsItsSpeed(t *testing.T) {
	source := &manualSource{}
	c := &Clock{Source: source}
	for i := range 500 {
		c.Observe(int64(time.Second) + int64(i)*int64(time.Millisecond))
		source.elapsed += 10 * time.Millisecond
	}
	if got := time.Duration(c.Now()) - time.Second; got < 4900*time.Millisecond {
		t.Errorf("the clock advanced by %v in 5 s, want at least 4.9s", got)
	}
	if !c.MayBeAhead() {
		t.Error("MayBeAhead() = false on a lagging replica, want true")
	}
}

// Timestamps far in the past mean either that this replica is lagging or that the local clock has run
// ahead. Only the leader's time can tell the two apart.
func TestClockAheadOfTheLeaderGoesBack(t *testing.T) {
	source := &manualSource{}
	c := &Clock{Source: source}
	c.Observe(int64(time.Second))
	if c.MayBeAhead() {
		t.Error("MayBeAhead() = true after a timely timestamp, want false")
	}
	source.elapsed = time.Hour
	c.Observe(int64(2 * time.Second))
	if !c.MayBeAhead() {
		t.Error("MayBeAhead() = false after a late timestamp, want true")
	}
	requested := c.Now()
	if ahead := c.CompareWithLeader(requested, requested+1000); ahead != 0 || c.Now() != requested {
		t.Errorf("a lagging replica changed its time by %v", ahead)
	}
	if ahead := c.CompareWithLeader(requested, int64(3*time.Second)); ahead != time.Hour-2*time.Second {
		t.Errorf("the clock went back by %v, want 59m58s", ahead)
	}
	source.elapsed += time.Second
	if got := time.Duration(c.Now()); got != 4*time.Second {
		t.Errorf("one second after the leader's time of 3 s, the clock is at %v, want 4s", got)
	}
}

// Timestamps do not correct the floor. Ten days after a restart, the floor of a fast local clock would be
// minutes ahead, so it must not be used once the time is known.
func TestFloorIsIgnoredOnceTimeIsKnown(t *testing.T) {
	source := &manualSource{}
	c := &Clock{Source: source}
	c.RaiseFloor(1000)
	source.elapsed = 500
	if now, _ := c.LowerBound(); now != 1500 {
		t.Errorf("before the first timestamp, the lower bound is %d, want 1500", now)
	}
	c.Observe(1200)
	source.elapsed = 1000
	c.Observe(1700)
	source.elapsed = 2000
	if now, _ := c.LowerBound(); now != 2990 {
		t.Errorf("1000 ns after timestamp 1700, the lower bound is %d, want 2990", now)
	}
	if s := c.NextTimestamp(0); s != 2990 {
		t.Errorf("1000 ns after timestamp 1700, the next timestamp is %d, want 2990", s)
	}
}

// A leader whose clock is behind its predecessor's timestamps continues from those timestamps.
func TestTimeContinuesFromPreviousLeader(t *testing.T) {
	source := &manualSource{}
	c := &Clock{Source: source}
	c.Observe(1000)
	c.NextTimestamp(5000)
	source.elapsed = 10
	if s := c.NextTimestamp(5000); s != 5010 {
		t.Errorf("10 ns after timestamp 5000, the next timestamp is %d, want 5010", s)
	}
}

// The coarse clock ticks only while reads are frequent. The first read after a long pause must still use the correct
// time.
func TestCoarseClockNeedsFrequentReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Default(), Hooks{})
		c.sourceMayJump = false
		c.set(int64(time.Hour))
		expiry := c.Now() + int64(time.Minute)
		coarseShare := func(reads int, gap time.Duration) float64 {
			coarse := 0
			for range reads {
				if c.IsFarOff(expiry) {
					coarse++
				}
				if c.Passed(expiry) || c.Now()-c.Coarse() > int64(coarseTick) {
					t.Fatalf("Passed = %v, Coarse = %d, Now = %d", c.Passed(expiry), c.Coarse(), c.Now())
				}
				time.Sleep(gap)
			}
			return float64(coarse) / float64(reads)
		}
		if share := coarseShare(200_000, 10*time.Microsecond); share < 0.97 {
			t.Errorf("%.2f of frequent reads used the coarse clock", share)
		}
		coarseShare(1000, time.Millisecond)
		if share := coarseShare(5000, time.Millisecond); share > 0 {
			t.Errorf("%.2f of rare reads used the coarse clock", share)
		}
		time.Sleep(time.Hour)
		if !c.Passed(expiry) {
			t.Error("Passed = false an hour after the expiry")
		}
	})
}

func TestFarOffTimeHasNotPassed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Default(), Hooks{})
		c.sourceMayJump = false
		c.set(int64(time.Hour))
		end := c.Now() + int64(5*time.Second)
		precise := 0
		for c.Now() < end {
			for range 2 * minReads {
				c.Passed(end)
			}
			if !c.IsFarOff(end) && !c.Passed(end) {
				precise++
			}
			time.Sleep(100 * time.Millisecond)
		}
		if c.IsFarOff(end) || precise > 15 {
			t.Errorf("IsFarOff = %v at the end, and was false in %d of 50 reads before", c.IsFarOff(end), precise)
		}
		c.Reset()
		if c.IsFarOff(2 * end) {
			t.Error("IsFarOff = true although the time is unknown")
		}
	})
}

// Bursts of concurrent reads start the coarse clock, and it stops in the pauses between them.
func TestExpiryIsExactWhileTheCoarseClockStartsAndStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Default(), Hooks{})
		c.sourceMayJump = false
		c.set(int64(time.Hour))
		check := func() {
			now := c.Now()
			for _, offset := range []int64{-preciseWindow, -1, 0, 1, preciseWindow, 2 * preciseWindow} {
				isPast := offset <= 0
				if c.Passed(now+offset) != isPast || (isPast && c.IsFarOff(now+offset)) {
					t.Errorf("wrong result for an expiry in %v; ticking: %v", time.Duration(offset), c.ticking.Load())
				}
			}
		}
		starts := 0
		for step := 0; step < 400 && !t.Failed(); step++ {
			wasTicking := c.ticking.Load()
			var readers sync.WaitGroup
			for range 4 {
				readers.Go(check)
				if step%60 == 0 {
					readers.Go(func() {
						for range minReads / 8 {
							check()
						}
					})
				}
			}
			readers.Wait()
			if !wasTicking && c.ticking.Load() {
				starts++
			}
			time.Sleep(coarseTick) // so the reads race with each tick, and with the last
		}
		if starts != 7 {
			t.Errorf("the coarse clock has started %d times, want once for each of 7 bursts", starts)
		}
	})
}
