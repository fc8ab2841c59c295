package main

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"
)

// A call is a line in a table of calls.
type call struct {
	// title names the timed methods, joined by " + ". A comma starts a remark, as in "Map.Get, hit".
	title   string
	pattern pattern
	subject opener
	floor   floor
}

// A floor is what a call is compared with.
type floor struct {
	name string
	open opener
}

func (f floor) isOtter() bool { return strings.HasPrefix(f.name, "otter ") }

// A row is a call with given inputs, on a given number of instances.
type row struct {
	call
	inputs
	instances int
	group     string // adjacent rows of a group share their clusters
}

func (r row) name() string { return fmt.Sprintf("%s/%s/%d", r.title, r.label, r.instances) }

// methods returns the methods that the call times.
func (c call) methods() []string {
	names, _, _ := strings.Cut(c.title, ",")
	return strings.Split(names, " + ")
}

// A table is a list of calls, each of which runs with each of the inputs.
type table struct {
	calls  []call
	inputs []inputs
}

func with(calls []call, all ...inputs) table { return table{calls, all} }

// The numbers of instances on which a group runs.
var (
	oneAndThree = []int{1, 3}
	onlyOne     = []int{1}
	onlyThree   = []int{3}
)

// group expands tables into rows.
func group(name string, sizes []int, tables ...table) (rows []row) {
	for _, instances := range sizes {
		for _, t := range tables {
			for _, c := range t.calls {
				for _, in := range t.inputs {
					rows = append(rows, row{c, in, instances, fmt.Sprint(name, instances)})
				}
			}
		}
	}
	return rows
}

func allRows() []row {
	return slices.Concat(mapRows(), partitionedRows(), invalidationRows(), storeRows(), cacheRows(), serviceRows(),
		clientRows(), operatorRows(), manyMapsRows(), largeRows())
}

// An opener sets up one side of a row.
type opener func(*fixture) side

// A side makes the calls of imdgo, or those of the floor.
type side struct {
	contents
	// run makes one call for each batch of keys. A call that takes nanoseconds is written out in a loop of its own,
	// because the cost of a function value would pull its ratio towards 1.
	run func(keys []string)
	// longest, if not nil, returns the longest wait in the last run. The row then compares wall times.
	longest func() time.Duration
}

// contents gives a pattern access to the entries of a side. Each function may be nil.
type contents struct {
	fill  func(keys []string)
	clear func()
	has   func(key string) bool
	size  func() int // counts the entries whose store has finished
	flush func()     // finishes work that the calls have put off
}

// sink keeps results on the heap, as a caller would.
var sink struct {
	bytes    []byte
	text     string
	records  map[string]record
	memStats runtime.MemStats
}

// A body makes the calls for some keys on m.
type body[M any] func(f *fixture, m M, keys []string)

// on returns the side that runs b on what open returns.
func on[M any](open func(*fixture) (M, contents), b body[M]) opener {
	return func(f *fixture) side {
		m, c := open(f)
		return side{contents: c, run: func(keys []string) { b(f, m, keys) }}
	}
}

// each is like on, but runs b once per call, with a single batch.
func each[M any](open func(*fixture) (M, contents), b body[M]) opener {
	return on(open, func(f *fixture, m M, keys []string) {
		for i := 0; i < len(keys); i += f.batch {
			b(f, m, keys[i:i+f.batch])
		}
	})
}

// plain returns the side that repeats a call without entries or keys.
func plain(do func(*fixture)) opener {
	nothing := func(*fixture) (struct{}, contents) { return struct{}{}, contents{} }
	return each(nothing, func(f *fixture, _ struct{}, _ []string) { do(f) })
}
