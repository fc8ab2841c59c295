package imdgo

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/status/sampler"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
)

// usage counts the calls on this node for one map.
type usage struct {
	name         string
	hits, misses counter
	writes       [16]atomic.Uint64     // by command.Kind
	times        atomic.Pointer[times] // with which this process has last opened the map; nil: none
	loads
}

// loads counts the loads of GetOrLoad.
type loads struct {
	loaded, failed atomic.Uint64 // load functions that have returned a value, or an error
	shared         atomic.Uint64 // values that callers have got from another caller's load, on any node
	took           metrics.Durations
}

// add counts a load function that has returned.
func (l *loads) add(began time.Time, err error) {
	l.took.Add(time.Since(began), 1)
	if err != nil {
		l.failed.Add(1)
	} else {
		l.loaded.Add(1)
	}
}

// usages has the usage of every map that this process has opened. Its content never shrinks.
type usages struct {
	mu     sync.Mutex // guards byName
	byName map[string]*usage
	failed [failures]atomic.Uint64
}

// of returns the usage of a map.
func (u *usages) of(name string) *usage {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.byName == nil {
		u.byName = make(map[string]*usage)
	}
	if u.byName[name] == nil {
		u.byName[name] = &usage{name: name}
	}
	return u.byName[name]
}

// find returns the usage of a map, nil if this process has not opened it.
func (u *usages) find(name string) *usage {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.byName[name]
}

// all returns the usage of all maps, sorted by their names.
func (u *usages) all() []*usage {
	u.mu.Lock()
	defer u.mu.Unlock()
	var all []*usage
	for _, m := range u.byName {
		all = append(all, m)
	}
	slices.SortFunc(all, func(a, b *usage) int { return cmp.Compare(a.name, b.name) })
	return all
}

// report returns the counts of all maps for the leader.
func (u *usages) report() []sampler.Usage {
	var all []sampler.Usage
	for _, m := range u.all() {
		r := sampler.Usage{Map: m.name, Hits: m.hits.total(), Misses: m.misses.total()}
		for i := range m.writes {
			r.Writes += m.writes[i].Load()
		}
		if t := m.times.Load(); t != nil {
			r.MaxIdle = t.idle
		}
		all = append(all, r)
	}
	return all
}

// reads returns the number of reads on this node that have found an entry, and that have found
// none.
func (u *usages) reads() (hits, misses uint64) {
	for _, m := range u.all() {
		hits += m.hits.total()
		misses += m.misses.total()
	}
	return hits, misses
}

// failure is the reason for which a write has failed.
type failure int

const (
	failedNoLeader failure = iota
	failedTimeout
	failedUnknownOutcome
	failedFull
	failedTooLarge
	failedMismatch
	failedOther
	failures = iota
)

// countFailure counts a failed write.
func (u *usages) countFailure(err error) { u.failed[failureOf(err)].Add(1) }

func failureOf(err error) failure {
	for i, target := range []error{ErrNoLeader, ErrTimeout, ErrUnknownOutcome, ErrFull, ErrTooLarge, ErrMapMismatch} {
		if errors.Is(err, target) {
			return failure(i)
		}
	}
	return failedOther
}
