// Package memlimit determines the memory limit of this process, keeps Go's garbage collector within a container's
// limit, and checks whether a memory budget fits.
package memlimit

import (
	"errors"
	"fmt"
	"math"
	"os"
	"runtime/metrics"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// Limit is a memory limit and its source.
type Limit struct {
	Bytes  int64
	Source string // GOMEMLIMIT, cgroup or machine
}

// IsContainer reports whether l is the limit of a container.
func (l Limit) IsContainer() bool { return l.Source == "cgroup" }

// IsHostOfContainer reports whether l is the memory of the whole machine, although the process runs in a container of
// Amazon ECS or Kubernetes. On ECS, a container may not see the limit of its task.
func (l Limit) IsHostOfContainer() bool {
	isInContainer := os.Getenv("ECS_CONTAINER_METADATA_URI_V4") != "" || os.Getenv("KUBERNETES_SERVICE_HOST") != ""
	return isInContainer && l.Source == "machine"
}

// String returns the limit in MiB, with its source.
func (l Limit) String() string { return fmt.Sprintf("%d MiB (%s)", l.Bytes>>20, l.Source) }

// Sources holds the functions that read the limits. Each returns 0 if there is no limit.
type Sources struct {
	GoMemLimit, Cgroup, Machine func() (int64, error)
}

// System reads the limits of this process and this machine.
var System = Sources{
	GoMemLimit: func() (int64, error) { return programSoftLimit(), nil },
	Cgroup:     cgroupLimit,
	Machine:    func() (int64, error) { return fromMemlimit(memlimit.FromSystem()) },
}

// cgroupLimit returns the lower of the cgroup's hard limit and its memory.high.
func cgroupLimit() (int64, error) {
	hard, hardErr := fromMemlimit(memlimit.FromCgroup())
	high, highErr := memoryHigh(os.DirFS("/"))
	err := errors.Join(hardErr, highErr)
	if hard == 0 || high == 0 {
		return max(hard, high), err
	}
	return min(hard, high), err
}

func fromMemlimit(bytes uint64, err error) (int64, error) {
	switch {
	case errors.Is(err, memlimit.ErrNoLimit), errors.Is(err, memlimit.ErrNoCgroup),
		errors.Is(err, memlimit.ErrCgroupsNotSupported):
		return 0, nil
	case err != nil:
		return 0, err
	}
	return int64(min(bytes, math.MaxInt)), nil // a 32-bit process cannot use more
}

// Read returns the memory limit of this process: the smallest of GOMEMLIMIT, the limits of its cgroup and the
// parent cgroups, and the machine's memory. If a source fails, Read returns an error along with the limit of the
// others, if any. The real limit may then be lower.
func (s Sources) Read() (Limit, error) {
	smallest := Limit{Bytes: math.MaxInt64}
	var readErr error
	for _, source := range []struct {
		name string
		read func() (int64, error)
	}{{"cgroup", s.Cgroup}, {"GOMEMLIMIT", s.GoMemLimit}, {"machine", s.Machine}} { // the first wins a tie
		bytes, err := source.read()
		if err != nil {
			readErr = errors.Join(readErr, fmt.Errorf("reading the memory limit of the %s: %w", source.name, err))
		}
		if bytes > 0 && bytes < smallest.Bytes {
			smallest = Limit{bytes, source.name}
		}
	}
	if smallest.Source == "" {
		return Limit{}, errors.Join(errors.New("found no memory limit in GOMEMLIMIT, the cgroup or the machine"),
			readErr)
	}
	return smallest, readErr
}

// GC holds the settings and the state of the garbage collector.
type GC struct {
	Percent     int64 // GOGC; math.MaxInt64 if it is off
	MemLimit    int64 // the soft limit in bytes, before any automatic raise; math.MaxInt64 if there is none
	IsAutomatic bool  // MemLimit is not the program's choice; see [SetSoftLimit]
	Live        int64 // the live heap at the last collection, in bytes
}

// ReadGC reads the current settings and state of the garbage collector.
func ReadGC() GC {
	automatic.Lock()
	defer automatic.Unlock()
	limit := currentSoftLimit()
	isAutomatic := limit == automatic.limit
	if isAutomatic {
		limit = automatic.usual // raising it must not silence the warning about a large heap
	}
	return GC{
		Percent:     readMetric("/gc/gogc:percent"),
		MemLimit:    limit,
		IsAutomatic: isAutomatic,
		Live:        readMetric("/gc/heap/live:bytes"),
	}
}

func readMetric(name string) int64 {
	samples := []metrics.Sample{{Name: name}}
	metrics.Read(samples)
	if samples[0].Value.Kind() != metrics.KindUint64 {
		return math.MaxInt64
	}
	return int64(min(samples[0].Value.Uint64(), math.MaxInt64))
}

// These constants estimate the memory that a process needs in addition to its live heap.
const (
	// Overhead is the free memory that the garbage collector needs under GOMEMLIMIT, as a fraction of the
	// live heap. With less, the collector runs almost continuously.
	Overhead = 0.10
	// Fixed is the memory that does not depend on the live heap, in bytes. It covers the Go runtime (about
	// 6 MiB), the executable (about 10 MiB), Raft log entries, and headroom for the garbage collector. With
	// 8 MiB instead of 48 MiB, a process with a budget of 128 MiB still survives, but its write throughput
	// is halved; see TestResidentMemory in test/integration.
	Fixed = 48 << 20
)

// Required returns the total memory that a process with the given live heap needs.
func Required(live int64) int64 { return live + int64(float64(live)*Overhead) + Fixed }

// Warning explains why a budget may not fit into the process's memory limit beside the rest of the live heap, and what
// to change. It returns "" if the budget fits.
func (gc GC) Warning(budget int64, process Limit) string {
	if required := Required(budget); required > process.Bytes {
		return fmt.Sprintf("the budget needs %d MiB, including %d%% of GC headroom and %d MiB of process overhead, "+
			"but only %s are available: lower the budget, or add memory",
			required>>20, int(Overhead*100), Fixed>>20, process)
	}
	if gc.MemLimit == math.MaxInt64 {
		return gc.warningWithoutSoftLimit(max(budget, gc.Live), process)
	}
	if process.IsContainer() && !gc.IsAutomatic && gc.MemLimit >= process.Bytes {
		return fmt.Sprintf("GOMEMLIMIT is %d MiB, but only %s are available: set it to 90%% of that",
			gc.MemLimit>>20, process)
	}
	if gc.Live > gc.MemLimit/4*3 { // the collector then runs over three times as often as at GOGC=100
		return fmt.Sprintf("the service and the cache keep %d MiB alive, of the %d MiB that they should use, so the "+
			"garbage collector runs often: lower the budget, or add memory", gc.Live>>20, gc.MemLimit>>20)
	}
	return ""
}

// warningWithoutSoftLimit is the part of Warning for a heap that grows to (1 + GOGC/100) times the live bytes.
func (gc GC) warningWithoutSoftLimit(live int64, process Limit) string {
	if gc.Percent == math.MaxInt64 {
		return "GOGC is off and GOMEMLIMIT is not set, so the garbage collector never runs: set GOMEMLIMIT"
	}
	if peak := float64(live) * (1 + float64(gc.Percent)/100); peak > float64(process.Bytes) {
		return fmt.Sprintf("at GOGC=%d the heap grows to %d MiB, but only %s are available: set GOMEMLIMIT",
			gc.Percent, int64(peak)>>20, process)
	}
	return ""
}

func zeroIfUnlimited(limit int64) int64 {
	if limit == math.MaxInt64 {
		return 0
	}
	return limit
}
