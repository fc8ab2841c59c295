package memlimit

import (
	"math"
	"runtime"
	"runtime/debug"
	"testing"
	"time"
)

// The usual soft limit of a container of 64 MiB, and a heap that nearly reaches it.
const (
	usualLimit = 48<<20 + 1
	largeHeap  = 46 << 20
)

// limitSmallContainer sets the soft limit of a container of 64 MiB until the test ends.
func limitSmallContainer(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	previous := debug.SetMemoryLimit(math.MaxInt64)
	t.Cleanup(func() {
		RemoveSoftLimit()
		debug.SetMemoryLimit(previous)
	})
	SetSoftLimit(Limit{64 << 20, "cgroup"})
}

// collectUntil runs the collector until a condition holds.
func collectUntil(t *testing.T, condition string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(10 * time.Second); !holds(); runtime.GC() {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s; the soft limit is %d MiB", condition, currentSoftLimit()>>20)
		}
	}
}

func TestSoftLimitLeavesTheCollectorRoom(t *testing.T) {
	limitSmallContainer(t)
	heap := make([]byte, largeHeap)
	collectUntil(t, "the limit has risen", func() bool { return currentSoftLimit() >= largeHeap+largeHeap/8 })
	if gc := ReadGC(); !gc.IsAutomatic || gc.MemLimit != usualLimit {
		t.Errorf("ReadGC() = %+v, want the usual automatic limit", gc)
	}
	runtime.KeepAlive(heap)
	collectUntil(t, "the limit is back", func() bool { return currentSoftLimit() == usualLimit })
}

func TestLimitOfTheProgramIsNotRaised(t *testing.T) {
	const own = 47 << 20
	limitSmallContainer(t)
	debug.SetMemoryLimit(own)
	heap := make([]byte, largeHeap)
	const cleanups = "/gc/cleanups/executed:cleanups"
	before := readMetric(cleanups)
	collectUntil(t, "the limit has been reviewed", func() bool { return readMetric(cleanups) >= before+10 })
	runtime.KeepAlive(heap)
	RemoveSoftLimit()
	if got := currentSoftLimit(); got != own {
		t.Errorf("the soft limit is %d, want the program's %d", got, own)
	}
}

func TestRemovalEndsARaisedLimit(t *testing.T) {
	limitSmallContainer(t)
	heap := make([]byte, largeHeap)
	collectUntil(t, "the limit has risen", func() bool { return currentSoftLimit() > usualLimit })
	RemoveSoftLimit()
	collectUntil(t, "nothing is scheduled", func() bool {
		automatic.Lock()
		defer automatic.Unlock()
		return !automatic.isWatching
	})
	runtime.KeepAlive(heap)
	if got := currentSoftLimit(); got != math.MaxInt64 {
		t.Errorf("the soft limit is %d, want none", got)
	}
}
