package readthrough

import (
	"context"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"
)

// This file gives a measurement of seconds the caches of a service that has been running for several TTLs.

const (
	// replayedTTLs is the length of the traffic that precedes a measurement.
	replayedTTLs = 3
	// practiceLoads is the number of loads from which imdgo learns how long a query takes.
	practiceLoads = 16
	// preloadCallers is the number of concurrent calls with which an instance is preloaded.
	preloadCallers = 128
)

// An Entry is a cached row.
type Entry struct {
	ID     int
	Expiry time.Duration // from the end of the replay
}

// A Preload describes what one instance has done to the entries that are cached at the end of a replay.
type Preload struct {
	Loaded []Entry
	Hit    []int // the rows that it has since found in the cache, and so may hold in a cache in front of that
}

// A modelEntry is the state of a row in a cache without a size limit, whose loads and invalidations take no time.
type modelEntry struct {
	wasLoaded bool
	expiry    time.Duration
	loader    int
	wasHitBy  [instances]bool
}

// A sharing describes what the caches of the instances have in common.
type sharing int

const (
	sharesNothing sharing = iota
	sharesInvalidations
	sharesEntries
)

// replay applies several TTLs of traffic to a model of the caches, and returns the instances' preloads. It decides only
// which rows are cached. All start at version 0, as in the database, so every stale read happens in the measurement.
func replay(t *traffic, shares sharing) [instances]Preload {
	caches := make([][]modelEntry, instances)
	if shares == sharesEntries {
		caches = caches[:1]
	}
	for i := range caches {
		caches[i] = make([]modelEntry, t.Rows)
	}
	phases := rand.New(rand.NewPCG(t.random.Uint64(), 2)) // separate, so that all caches get the same requests

	start := -replayedTTLs * t.TTL
	for now := start; now < 0; {
		r := t.next()
		now += r.gap
		for _, id := range r.ids {
			e := &caches[r.instance%len(caches)][id]
			switch {
			case r.isUpdate && shares == sharesInvalidations:
				for _, cache := range caches {
					cache[id].expiry = start
				}
			case r.isUpdate:
				e.expiry = start
			case e.wasLoaded && now < e.expiry:
				e.wasHitBy[r.instance] = true
			default:
				ttl := t.TTL
				if !e.wasLoaded && now < start+t.TTL { // or the popular rows would always expire together
					ttl = time.Duration(phases.Int64N(int64(ttl)))
				}
				*e = modelEntry{wasLoaded: true, expiry: now + ttl, loader: r.instance}
			}
		}
	}
	return preloadsOf(caches)
}

func preloadsOf(caches [][]modelEntry) (preloads [instances]Preload) {
	for _, cache := range caches {
		for id, e := range cache {
			if e.expiry <= 0 {
				continue
			}
			preloads[e.loader].Loaded = append(preloads[e.loader].Loaded, Entry{id, e.expiry})
			for instance, wasHit := range e.wasHitBy {
				if wasHit {
					preloads[instance].Hit = append(preloads[instance].Hit, id)
				}
			}
		}
	}
	return preloads
}

// store stores entries, whose expiry counts from start.
func (s service) store(ctx context.Context, entries []Entry, start time.Time) error {
	return forEach(entries, func(e Entry) error {
		ttl := max(time.Until(start.Add(e.Expiry)), time.Millisecond)
		return s.cache.set(ctx, e.ID, newRow(e.ID, 0), ttl)
	})
}

// touch reads rows through the cache.
func (s service) touch(ctx context.Context, ids []int) error {
	return forEach(ids, func(id int) error {
		_, err := s.cache.getOrLoad(ctx, id, s.load)
		return err
	})
}

// practiceRows returns rows that no request and no other instance reads.
func practiceRows(w Workload, instance int) (ids []int) {
	for i := range practiceLoads {
		ids = append(ids, w.Rows+instance*practiceLoads+i)
	}
	return ids
}

func forEach[T any](items []T, f func(T) error) error {
	var calls errgroup.Group
	calls.SetLimit(preloadCallers)
	for _, item := range items {
		calls.Go(func() error { return f(item) })
	}
	return calls.Wait()
}
