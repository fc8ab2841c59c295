package call

import (
	"context"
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

// Query is one run of a load function. Queries are reported separately from calls, because refreshes, and
// loads that outlive their callers, belong to no call.
type Query struct {
	Keys    []string
	Version int64         // the database version when the query started
	Delay   time.Duration // how long the query takes
}

// database is one node's connection to the fake database.
type database struct {
	mu         sync.Mutex
	unreported map[string][]Query // queries that no Result has reported yet, by map name
}

// query reads the current version, and returns it after req.Delay.
func (d *database) query(ctx context.Context, req *Call, keys ...string) (Value, error) {
	version := DatabaseVersion()
	d.mu.Lock()
	if d.unreported == nil {
		d.unreported = map[string][]Query{}
	}
	d.unreported[req.Map] = append(d.unreported[req.Map], Query{slices.Clone(keys), version, req.Delay})
	d.mu.Unlock()
	select {
	case <-time.After(req.Delay):
		return Value{N: version, Padding: make([]byte, req.Size)}, nil
	case <-ctx.Done():
		return Value{}, ctx.Err()
	}
}

// takeQueries returns the queries of a map that have started since the previous call.
func (d *database) takeQueries(name string) []Query {
	d.mu.Lock()
	defer d.mu.Unlock()
	defer delete(d.unreported, name)
	return d.unreported[name]
}

// load calls GetOrLoad or GetOrLoadMany.
func (c *Caller) load(ctx context.Context, m anyMap, req *Call, res *Result) error {
	var loaded atomic.Bool // the function may run after the call has returned
	defer func() {
		res.Loaded = loaded.Load()
		res.Queries = c.database.takeQueries(req.Map)
	}()
	if req.Kind == Load {
		v, err := m.GetOrLoad(ctx, req.Keys[0], func(ctx context.Context, key string) (Value, error) {
			loaded.Store(true)
			return c.database.query(ctx, req, key)
		})
		res.Value = v.N
		return err
	}
	loadMany := func(ctx context.Context, missing []string) (map[string]Value, error) {
		loaded.Store(true)
		v, err := c.database.query(ctx, req, missing...)
		values := map[string]Value{}
		for _, key := range missing {
			values[key] = v
		}
		return values, err
	}
	values, err := m.GetOrLoadMany(ctx, req.Keys, loadMany)
	res.setValues(values)
	return err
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
