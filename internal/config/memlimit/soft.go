package memlimit

import (
	"math"
	"os"
	"runtime/debug"
	"sync"
)

// Suppose that a service keeps 100 MiB alive in a container of 256 MiB. The garbage collector lets its heap double,
// which fits. A full cache of 50 MiB raises that peak to 300 MiB, and the kernel kills the process. With a soft limit,
// the collector runs earlier instead. See "A Guide to the Go Garbage Collector", go.dev/doc/gc-guide.

// minReserve is the least memory that a soft limit leaves for the executable, and for the collector's overshoot.
const minReserve = 32 << 20

// automatic holds the soft limit that this package has set last. Any other one is the program's choice.
var automatic = struct {
	sync.Mutex // guards limit, and keeps it in step with the collector's
	limit      int64
}{limit: math.MaxInt64}

// SetSoftLimit derives the collector's soft limit from the limit of the process, unless the program has chosen one.
// Only a container gets a soft limit. SetSoftLimit returns the new limit in bytes, or 0 if it has set none.
func SetSoftLimit(process Limit) int64 {
	if os.Getenv("GOMEMLIMIT") != "" { // the collector's settings do not show the value "off"
		return 0
	}
	soft := softLimitFor(process)
	automatic.Lock()
	defer automatic.Unlock()
	if soft == automatic.limit || currentSoftLimit() != automatic.limit {
		return 0
	}
	automatic.limit = soft
	debug.SetMemoryLimit(soft)
	return zeroIfUnlimited(soft)
}

// RemoveSoftLimit undoes [SetSoftLimit], unless the program has changed the limit since.
func RemoveSoftLimit() {
	automatic.Lock()
	defer automatic.Unlock()
	if automatic.limit != math.MaxInt64 && currentSoftLimit() == automatic.limit {
		debug.SetMemoryLimit(math.MaxInt64)
	}
	automatic.limit = math.MaxInt64
}

// softLimitFor returns 90 % of a container's limit, or less if it is small, and math.MaxInt64 for any other limit.
func softLimitFor(process Limit) int64 {
	if !process.IsContainer() {
		return math.MaxInt64
	}
	reserve := max(process.Bytes/10, minReserve)
	reserve = min(reserve, process.Bytes/2)
	return process.Bytes - reserve + 1 // the extra byte tells this limit from a program's own 90 %
}

// programSoftLimit returns the soft limit that the program has chosen, or 0.
func programSoftLimit() int64 {
	gc := ReadGC()
	if gc.IsAutomatic {
		return 0
	}
	return zeroIfUnlimited(gc.MemLimit)
}

func currentSoftLimit() int64 { return readMetric("/gc/gomemlimit:bytes") }
