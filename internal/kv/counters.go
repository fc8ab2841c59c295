package kv

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
)

// Counters counts the calls on this node for one map.
type Counters struct {
	Name         string
	Hits, Misses counter
	Writes       [17]atomic.Uint64     // by command.Kind
	Times        atomic.Pointer[times] // with which this process has last opened the map; nil: none
	Loads

	Mismatches   counter                  // values with another schema version that reads and updates have found
	LastMismatch atomic.Pointer[Mismatch] // updated about once a second
}

// Loads counts the loads of GetOrLoad.
type Loads struct {
	Loaded, Failed      atomic.Uint64 // load functions that have returned a value, or an error
	Shared              atomic.Uint64 // values that callers have got from another caller's load, on any node
	Discarded, Unstored atomic.Uint64 // loaded values whose key had changed, or that could not be stored
	Took                metrics.Durations
}

// Add counts a load function that has returned.
func (l *Loads) Add(began time.Time, err error) {
	l.Took.Add(time.Since(began), 1)
	if err != nil {
		l.Failed.Add(1)
	} else {
		l.Loaded.Add(1)
	}
}

// CounterSet has the usage of every map that this process has opened. Its content never shrinks.
type CounterSet struct {
	mu     sync.Mutex // guards byName
	byName map[string]*Counters
	Failed [failures]atomic.Uint64
}

// of returns the usage of a map.
func (u *CounterSet) of(name string) *Counters {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.byName == nil {
		u.byName = make(map[string]*Counters)
	}
	if u.byName[name] == nil {
		u.byName[name] = &Counters{Name: name}
	}
	return u.byName[name]
}

// Find returns the usage of a map, nil if this process has not opened it.
func (u *CounterSet) Find(name string) *Counters {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.byName[name]
}

// All returns the usage of all maps, sorted by their names.
func (u *CounterSet) All() []*Counters {
	u.mu.Lock()
	defer u.mu.Unlock()
	var all []*Counters
	for _, m := range u.byName {
		all = append(all, m)
	}
	slices.SortFunc(all, func(a, b *Counters) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// Reads returns the number of reads on this node that have found an entry, and that have found
// none.
func (u *CounterSet) Reads() (hits, misses uint64) {
	for _, m := range u.All() {
		hits += m.Hits.Total()
		misses += m.Misses.Total()
	}
	return hits, misses
}

// FailureReason is the reason for which a write has failed.
type FailureReason int

// The reasons, in the order in which failureOf checks them.
const (
	FailedNoLeader FailureReason = iota
	FailedTimeout
	FailedUnknownOutcome
	FailedFull
	FailedTooLarge
	FailedMismatch
	FailedOther
	failures = iota
)

// countFailure counts a failed write.
func (u *CounterSet) countFailure(err error) { u.Failed[failureOf(err)].Add(1) }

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
	// A counter has 32 stripes, so that two readers on two cores rarely use the same cache line.
	// With a single number, a parallel Get took 20 to 40 ns longer.
	stripeBits = 5
	stripes    = 1 << stripeBits
)

// CountRead counts a lookup of GetOrLoad that has found no usable entry. It is a hit if the node-local
// cache has the value.
func (c *Counters) CountRead(hit bool) {
	if hit {
		c.Hits.add()
	} else {
		c.Misses.add()
	}
}

// counter counts events on the hot path.
type counter [stripes]struct {
	n atomic.Uint64
	_ [56]byte // the rest of the cache line
}

// add counts one event. It chooses the stripe by the address of the caller's stack. So one
// goroutine always uses the same stripe, and two goroutines that run at the same time rarely share
// one. If the key chose the stripe, two cores that read the same key would share one half of the
// time, and a Get on both took 46 ns instead of 24.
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
