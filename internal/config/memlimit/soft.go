package memlimit

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"sync"
)

// Suppose that a service keeps 100 MiB alive in a container of 256 MiB. The garbage collector lets its heap double,
// which fits. A full cache of 50 MiB raises that peak to 300 MiB, and the kernel kills the process. With a soft limit,
// the collector runs earlier instead. See "A Guide to the Go Garbage Collector", go.dev/doc/gc-guide.
//
// Now suppose that the service keeps 215 MiB alive, and fits because it sets GOGC=10. Under our limit of 224 MiB, the
// collector would run all the time. So after each collection, the limit is raised if it leaves too little room, even
// beyond the container's limit. With a fragmented heap, the collector can still run very often. Beyond memory.high, the
// kernel throttles the process instead of killing it.

// automatic is the state of this package's soft limit.
var automatic = struct {
	sync.Mutex       // guards the fields, and keeps limit in step with the collector's
	limit      int64 // the limit that this package has set last; any other one is the program's choice
	usual      int64 // the limit while it leaves the collector enough room
	isWatching bool  // afterCollection is scheduled
}{limit: math.MaxInt64, usual: math.MaxInt64}

// SetSoftLimit derives the collector's soft limit from the limit of the process, unless the program has chosen one.
// Only a container gets a soft limit. SetSoftLimit returns the new limit in bytes, or 0 if it has set none.
func SetSoftLimit(process Limit) int64 {
	if os.Getenv("GOMEMLIMIT") != "" { // the collector's settings do not show the value "off"
		return 0
	}
	soft := softLimitFor(process)
	automatic.Lock()
	defer automatic.Unlock()
	if soft == automatic.usual {
		return 0
	}
	replaced := replaceSoftLimit(soft)
	if !replaced {
		return 0
	}
	automatic.usual = soft
	watchCollector()
	return zeroIfUnlimited(soft)
}

// RemoveSoftLimit undoes [SetSoftLimit], unless the program has changed the limit since.
func RemoveSoftLimit() {
	automatic.Lock()
	defer automatic.Unlock()
	replaceSoftLimit(math.MaxInt64)
	automatic.limit = math.MaxInt64
	automatic.usual = math.MaxInt64
}

// replaceSoftLimit sets the soft limit, and returns false if the program has one of its own. The caller holds the lock.
func replaceSoftLimit(soft int64) bool {
	if currentSoftLimit() != automatic.limit {
		return false
	}
	if soft == automatic.limit { // setting it would stop the world
		return true
	}
	// This waits for a running collection, which gives the program time to set a limit after the check above.
	previous := debug.SetMemoryLimit(soft)
	if previous != automatic.limit {
		debug.SetMemoryLimit(previous)
		return false
	}
	automatic.limit = soft
	return true
}

// watchCollector schedules afterCollection, as the cleanup of an unreachable object. The caller holds the lock.
func watchCollector() {
	if !automatic.isWatching {
		automatic.isWatching = true
		runtime.AddCleanup(new(*int), afterCollection, struct{}{}) // a pointer, so that it shares no tiny allocation
	}
}

// afterCollection keeps the soft limit an eighth above the memory in use, for as long as there is a usual limit.
func afterCollection(struct{}) {
	automatic.Lock()
	defer automatic.Unlock()
	automatic.isWatching = false
	if automatic.usual == math.MaxInt64 {
		return
	}
	watchCollector()
	used := memoryInUse()
	replaceSoftLimit(max(automatic.usual, used+used/8))
}

// memoryInUse returns the bytes that count against the soft limit, and that no collection can free. It omits the free
// slots between objects: they grow with the limit, so they would raise it without end.
func memoryInUse() (bytes int64) {
	for _, name := range []string{
		"/gc/heap/live:bytes",
		"/memory/classes/heap/stacks:bytes",
		"/memory/classes/metadata/mspan/inuse:bytes",
		"/memory/classes/metadata/other:bytes",
		"/memory/classes/profiling/buckets:bytes",
	} {
		bytes += zeroIfUnlimited(readMetric(name)) // a later Go may lack a metric
	}
	return bytes
}

// softLimitFor returns the usual soft limit for a container, and math.MaxInt64 for any other limit.
func softLimitFor(process Limit) int64 {
	if !process.IsContainer() {
		return math.MaxInt64
	}
	return process.Bytes - reserveOf(process.Bytes) + 1 // the extra byte tells this limit from a program's own 90 %
}

// reserveOf returns the bytes of a container that are left for the executable, and for the collector's overshoot. Those
// need about 32 MiB, which a small container cannot spare.
func reserveOf(container int64) int64 {
	const mib = 1 << 20
	switch {
	case container >= 256*mib:
		return max(container/10, 32*mib)
	case container >= 64*mib:
		return max(container/8, 16*mib)
	}
	return container / 4
}

// programSoftLimit returns the soft limit that the program has chosen, or 0. A limit counts as the program's if it
// differs from the one that this package has set last. So a debug.SetMemoryLimit(math.MaxInt64) before New goes
// unnoticed.
func programSoftLimit() int64 {
	gc := ReadGC()
	if gc.IsAutomatic {
		return 0
	}
	return zeroIfUnlimited(gc.MemLimit)
}

func currentSoftLimit() int64 { return readMetric("/gc/gomemlimit:bytes") }
