package kv

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
)

// Counters counts this node's calls on one map.
type Counters struct {
	Name         string
	Hits, Misses counter
	Writes       [math.MaxUint8 + 1]atomic.Uint64 // applied writes, with a slot for every possible command.Kind
	Durations    atomic.Pointer[durations]        // the age-related options of the last handle that set any, or nil
	Loads

	Mismatches   counter                  // foreign values that reads and updates have found
	LastMismatch atomic.Pointer[Mismatch] // the latest such value; updated at most about once a second
	LastRename   atomic.Pointer[Rename]   // likewise for a value in which a field seems to have been renamed

	item tallyItem
}

// Loads counts the loads of GetOrLoad.
type Loads struct {
	Loaded, Failed         atomic.Uint64 // calls of a load function that succeeded and that failed, respectively
	Shared                 atomic.Uint64 // values that callers received from another caller's load, on any node
	Discarded, StoreErrors atomic.Uint64 // loaded values not stored because the key changed, or because of an error
	Skipped                atomic.Uint64 // the StoreErrors that yielded to other writes
	Reloads                atomic.Uint64 // keys that were loaded because their cached value was in doubt
	Latency                metrics.Durations
}

// Add records the latency and the result of a load function that was called at start.
func (l *Loads) Add(start time.Time, err error) {
	l.Latency.Add(time.Since(start), 1)
	if err != nil {
		l.Failed.Add(1)
	} else {
		l.Loaded.Add(1)
	}
}

// CounterSet holds the counters of the maps that this process has opened; see [recordSet].
type CounterSet struct {
	records recordSet
	Failed  [numFailureReasons]atomic.Uint64 // failed writes, indexed by FailureReason
	// Invalidations counts the keys, tags and whole maps that were invalidated through this node, also by clients.
	Invalidations atomic.Uint64
}

// getOrCreate returns the counters of a map, and creates them if necessary.
func (s *CounterSet) getOrCreate(name string) *Counters { return &s.records.get(name).counters }

// Find returns the counters of a map, or nil if there are none.
func (s *CounterSet) Find(name string) *Counters {
	r := s.records.find(name)
	if r == nil {
		return nil
	}
	return &r.counters
}

// All returns the counters of all maps, sorted by name.
func (s *CounterSet) All() (all []*Counters) {
	for _, r := range s.records.sweep() {
		all = append(all, &r.counters)
	}
	slices.SortFunc(all, func(a, b *Counters) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// Totals returns the sums for all maps on this node.
func (s *CounterSet) Totals() Totals { return s.records.tally.totals() }

// FailureReason classifies a failed write.
type FailureReason int

// The failure reasons, in the order in which failureOf checks them.
const (
	FailedNoLeader FailureReason = iota
	FailedTimeout
	FailedUnknownOutcome
	FailedFull
	FailedTooLarge
	FailedMismatch
	FailedOther
	numFailureReasons = iota
)

// countFailure counts a failed write, unless the only reason is that its caller has canceled it.
func (s *CounterSet) countFailure(err error) {
	reason := failureOf(err)
	if reason != FailedOther || !errors.Is(err, context.Canceled) {
		s.Failed[reason].Add(1)
	}
}

func failureOf(err error) FailureReason {
	sentinels := []error{errs.ErrNoLeader, errs.ErrTimeout, errs.ErrUnknownOutcome, errs.ErrFull, errs.ErrTooLarge,
		errs.ErrMapMismatch}
	for i, target := range sentinels {
		if errors.Is(err, target) {
			return FailureReason(i)
		}
	}
	return FailedOther
}

const (
	// A counter is split into 32 stripes, so that readers on different cores rarely share a cache line.
	// With a single atomic integer, parallel calls of Get would contend for it.
	stripeBits = 5
	stripes    = 1 << stripeBits
)

// counter is a striped event counter, for use on the hot path.
type counter [stripes]struct {
	n atomic.Uint64
	_ [56]byte // pads the stripe to a cache line
}

// add counts one event. It selects the stripe by the address of the caller's stack, so a goroutine keeps
// using one stripe, and concurrent goroutines rarely share one. Selecting it by key would make two cores that
// read the same key contend.
func (c *counter) add() {
	var here byte
	c[uint64(uintptr(unsafe.Pointer(&here))>>11)*0x9e3779b97f4a7c15>>(64-stripeBits)].n.Add(1)
}

func (c *counter) Total() (sum uint64) {
	for i := range c {
		sum += c[i].n.Load()
	}
	return sum
}
