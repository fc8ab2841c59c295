package call

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo"
)

// DatabaseVersion returns the current version of the fake database that all load functions query. The version is
// the machine's time, which only grows and is shared by all processes. The database stores nothing: every query
// returns the version at which it started. A cached value is therefore stale if it is smaller than the version
// at which its row was last changed.
func DatabaseVersion() int64 { return time.Now().UnixNano() }

// CacheTimeout is the default of WithTimeout, which all nodes use.
const CacheTimeout = 10 * time.Second

// Query is one run of a load function. Queries are reported separately from calls, because refreshes belong to no
// call.
type Query struct {
	Map     string
	Keys    []string
	Version int64         // the database version when the query started
	Delay   time.Duration // how long the query takes
	Timeout time.Duration // of the call whose function makes the query; 0 if that is nested
}

// QueryEnd reports when a [Query] has ended.
type QueryEnd struct {
	Query
	Took     time.Duration
	Canceled bool
}

// Lookup is the result of a call that a load function makes to build pages.
type Lookup struct {
	Map     string
	Version int64 // the database version when the call started
	Values  map[string]int64
}

// database is one node's connection to the fake database.
type database struct {
	mu         sync.Mutex
	unreported map[string][]Query    // queries that no Result has reported yet, by map name
	ends       map[string][]QueryEnd // likewise, their ends
	lookups    []Lookup              // those that no Result has reported yet
}

func (d *database) addQuery(q Query) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.unreported == nil {
		d.unreported = map[string][]Query{}
	}
	d.unreported[q.Map] = append(d.unreported[q.Map], q)
}

// endQuery records that q, whose context is ctx, has just ended.
func (d *database) endQuery(ctx context.Context, q Query) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ends == nil {
		d.ends = map[string][]QueryEnd{}
	}
	end := QueryEnd{Query: q, Took: time.Duration(DatabaseVersion() - q.Version), Canceled: ctx.Err() != nil}
	d.ends[q.Map] = append(d.ends[q.Map], end)
}

// reportQueries adds the queries of a map to res that have started or ended since the previous call.
func (d *database) reportQueries(name string, res *Result) {
	d.mu.Lock()
	defer d.mu.Unlock()
	res.Queries = append(res.Queries, d.unreported[name]...)
	res.QueryEnds = append(res.QueryEnds, d.ends[name]...)
	delete(d.unreported, name)
	delete(d.ends, name)
}

func (d *database) addLookup(l Lookup) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lookups = append(d.lookups, l)
}

// takeLookups returns the lookups that have ended since the previous call.
func (d *database) takeLookups() []Lookup {
	d.mu.Lock()
	defer d.mu.Unlock()
	lookups := d.lookups
	d.lookups = nil
	return lookups
}

// load calls GetOrLoad or GetOrLoadMany, and reports the queries.
func (c *Caller) load(ctx context.Context, m loadingMap, req *Call, res *Result) error {
	var loaded atomic.Bool // a refresh runs after the call has returned
	values, err := getOrLoad(ctx, m, req, func(ctx context.Context, keys []string) (map[string]Value, error) {
		loaded.Store(true)
		return c.build(ctx, req, keys)
	})
	if req.Kind == Load {
		res.Value = values[req.Keys[0]].N
	} else {
		res.setValues(values)
	}
	res.Loaded = loaded.Load()
	c.database.reportQueries(req.Map, res)
	if source, ok := SourceOf(req.Map); ok {
		c.database.reportQueries(source, res)
		res.Lookups = c.database.takeLookups()
	}
	return err
}

// prime makes as many loads as a node needs to judge whether those of a map are quick. They cache nothing.
func prime(ctx context.Context, m loadingMap, req *Call) error {
	var failures [16]error
	var loads sync.WaitGroup
	for i := range failures {
		loads.Go(func() {
			key := fmt.Sprint("missing ", req.Value, " ", i)
			_, err := m.GetOrLoad(ctx, key, func(context.Context, string) (Value, error) {
				time.Sleep(req.Delay)
				return Value{}, imdgo.ErrNotFound
			})
			if !errors.Is(err, imdgo.ErrNotFound) {
				failures[i] = err
			}
		})
	}
	loads.Wait()
	return cmp.Or(failures[:]...)
}

// A loadManyFunc is the load function of GetOrLoadMany.
type loadManyFunc = func(context.Context, []string) (map[string]Value, error)

// loadOne converts load to the load function of GetOrLoad.
func loadOne(load loadManyFunc) func(context.Context, string) (Value, error) {
	return func(ctx context.Context, key string) (Value, error) {
		values, err := load(ctx, []string{key})
		return values[key], err
	}
}

// getOrLoad calls GetOrLoad or GetOrLoadMany, depending on req.Kind.
func getOrLoad(ctx context.Context, m loadingMap, req *Call, load loadManyFunc) (map[string]Value, error) {
	if req.Kind == LoadMany {
		return m.GetOrLoadMany(ctx, req.Keys, load)
	}
	v, err := m.GetOrLoad(ctx, req.Keys[0], loadOne(load))
	return map[string]Value{req.Keys[0]: v}, err
}

// build is the load function of req.
func (c *Caller) build(ctx context.Context, req *Call, keys []string) (map[string]Value, error) {
	q := Query{Map: req.Map, Keys: slices.Clone(keys), Version: DatabaseVersion(), Timeout: req.Timeout}
	if req.NoDeadline {
		q.Timeout = CacheTimeout // it paces the nested calls
	}
	if !NestsInCache(req.Map) {
		q.Delay = req.Delay
	}
	c.database.addQuery(q)
	defer c.database.endQuery(ctx, q)
	if source, ok := SourceOf(req.Map); ok {
		nested := &Call{Kind: req.Kind, Map: source, Keys: keys, Delay: req.Delay, RowVersion: req.RowVersion}
		return c.buildPages(ctx, req.Map, nested)
	}
	return readRows(ctx, req, keys)
}

// readRows returns the rows of keys as they are now, after req.Delay.
func readRows(ctx context.Context, req *Call, keys []string) (map[string]Value, error) {
	version := DatabaseVersion()
	if req.RowVersion != nil {
		version = req.RowVersion()
	}
	values := map[string]Value{}
	for _, key := range keys {
		values[key] = Value{N: version, Padding: make([]byte, req.Size)}
	}
	select {
	case <-time.After(req.Delay):
		return values, nil
	case <-ctx.Done():
		return values, ctx.Err()
	}
}

// buildPages builds pages of the named map from an instant query, and from the result of a nested call, which it
// reports as a [Lookup]. A page has the older of their versions.
func (c *Caller) buildPages(ctx context.Context, name string, nested *Call) (map[string]Value, error) {
	version := DatabaseVersion()
	source, err := c.openLoading(nested.Map)
	if err != nil {
		return nil, err
	}
	rows, err := getOrLoad(ctx, source, nested, func(ctx context.Context, keys []string) (map[string]Value, error) {
		if NestsInCache(name) {
			return c.build(ctx, nested, keys)
		}
		return readRows(ctx, nested, keys) // no other call can share this query, so it counts as that of the pages
	})
	if err != nil {
		return nil, err
	}
	lookup := Lookup{Map: nested.Map, Version: version, Values: map[string]int64{}}
	pages := map[string]Value{}
	for key, row := range rows {
		lookup.Values[key] = row.N
		pages[key] = Value{N: min(version, row.N)}
	}
	c.database.addLookup(lookup)
	return pages, nil
}

// getMany calls GetMany, whose signature depends on the kind of the map.
func getMany(ctx context.Context, m anyMap, req *Call, res *Result) error {
	if replicated, ok := m.(*imdgo.Map[string, Value]); ok {
		res.setValues(replicated.GetMany(req.Keys...))
		return nil
	}
	values, err := m.(*imdgo.PartitionedMap[string, Value]).GetMany(ctx, req.Keys...)
	res.setValues(values)
	return err
}

func (res *Result) setValues(values map[string]Value) {
	res.Values = make(map[string]int64, len(values))
	for key, v := range values {
		res.Values[key] = v.N
	}
}
