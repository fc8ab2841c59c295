package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/maypok86/otter/v2"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/bench/internal/process"
)

// ctx is the context of all calls. It has no deadline, like that of a request, so the cache's own limits apply.
var ctx = context.Background()

// A session holds what the rows of a run share.
type session struct {
	settings
	cleanups
	clock    *otter.CoarseClock  // otter's fastest clock
	clusters map[string]*cluster // of the current group
	maps     int                 // how many names newMapName has returned
	program  string              // the path of the command imdgo, once it is built
}

// A fixture holds what the two sides of a row share.
type fixture struct {
	*session
	row
	cleanups
	caller   *imdgo.Cache // see cache
	mapName  string       // the last result of newMapName
	keys     []string     // the stored keys
	value    any
	loads    atomic.Int64  // calls of load functions
	childCPU time.Duration // the CPU time of the processes that have run
}

// runRows returns the results of the rows that succeed, worst first, and the errors of the others.
func runRows(set settings, rows []row) (results []result, err error) {
	process.HoldServiceHeap()
	clock := otter.NewCoarseClock(10 * time.Millisecond)
	defer clock.Stop()
	s := &session{settings: set, clock: clock, clusters: map[string]*cluster{}}
	for i, r := range rows {
		start := time.Now()
		random := rand.New(rand.NewPCG(s.seed, 0))
		f := &fixture{session: s, row: r, keys: newKeys(random, r.entries, r.keySize), value: r.newValue(random)}
		var measured result
		rowErr := try(func() { measured = measure(f) })
		rowErr = errors.Join(rowErr, f.cleanUp())
		if rowErr == nil {
			results = append(results, measured)
		} else {
			err = errors.Join(err, fmt.Errorf("%s: %w", r.name(), rowErr))
		}
		if i+1 == len(rows) || rows[i+1].group != r.group {
			err = errors.Join(err, s.closeClusters())
		}
		if s.verbose {
			fmt.Fprintf(os.Stderr, "%5.2f s  %s\n", time.Since(start).Seconds(), r.name())
		}
	}
	slices.SortStableFunc(results, func(a, b result) int { return cmp.Compare(b.Ratio, a.Ratio) })
	return results, errors.Join(err, s.cleanUp())
}

// cleanups holds functions that run in reverse order at the end of a row or a run.
type cleanups []func()

func (c *cleanups) atEnd(cleanup func()) { *c = append(*c, cleanup) }

func (c *cleanups) cleanUp() (err error) {
	for _, cleanup := range slices.Backward(*c) {
		err = errors.Join(err, try(cleanup))
	}
	return err
}

// loader returns a load function that counts its calls.
func loader[V any](f *fixture) func(context.Context, string) (V, error) {
	value := f.value.(V)
	return func(context.Context, string) (V, error) {
		f.loads.Add(1)
		return value, nil
	}
}

// batchLoader is loader for several keys.
func batchLoader(f *fixture) func(context.Context, []string) (map[string]record, error) {
	return func(_ context.Context, keys []string) (map[string]record, error) {
		f.loads.Add(1)
		return valuesOf[record](f, keys), nil
	}
}

// valuesOf returns the row's value under each of the keys.
func valuesOf[V any](f *fixture, keys []string) map[string]V {
	values := make(map[string]V, len(keys))
	for _, key := range keys {
		values[key] = f.value.(V)
	}
	return values
}
