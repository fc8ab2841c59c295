package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

// database is a data source that returns the sequence number of each query. Keys that start with "no" do
// not exist in it.
type database struct {
	mu           sync.Mutex // guards the fields below
	queries      [][]string
	err          error
	extraLatency time.Duration // added to queryTime
}

func (d *database) loadMany(_ context.Context, keys []string) (map[string]int, error) {
	d.mu.Lock()
	d.queries = append(d.queries, slices.Sorted(slices.Values(keys)))
	number, err, takes := len(d.queries), d.err, d.extraLatency
	d.mu.Unlock()
	time.Sleep(queryTime + takes)
	values := map[string]int{"unrequested": number}
	for _, key := range keys {
		if !strings.HasPrefix(key, "no") {
			values[key] = number
		}
	}
	return values, err
}

func (d *database) load(ctx context.Context, key string) (int, error) {
	values, err := d.loadMany(ctx, []string{key})
	if _, found := values[key]; !found {
		return 0, imdgo.ErrNotFound
	}
	return values[key], err
}

func (d *database) setErr(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = err
}

func (d *database) queryLog() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return fmt.Sprint(d.queries)
}

// mapInfo returns n1's description of the map under test.
func mapInfo(s *fixture) monitor.Map {
	all := s.Node("n1").Cache.Cluster().Maps()
	return all[slices.IndexFunc(all, func(m monitor.Map) bool { return m.Name == s.name })]
}

func (d *database) getOne(m mapOf[int], key string) func() string {
	return func() string { return result(m.GetOrLoad(ctx, key, d.load)) }
}

func (d *database) getMany(m mapOf[int], keys ...string) func() string {
	return func() string { return result(m.GetOrLoadMany(ctx, keys, d.loadMany)) }
}

var sharedLoadSpecs = []spec{
	{"callers on all nodes share a slow load", func(t *testing.T, s *fixture) {
		db := database{extraLatency: 3 * time.Second}
		var callers sync.WaitGroup
		each := rounds(1000)
		for _, m := range openOnAll(t, s) {
			for range each {
				callers.Go(func() { wantLoad(t, m, "k", db.load, 1) })
			}
		}
		callers.Wait()
		wantResults(t, db.queryLog(), "[[k]]",
			result(counterSum(s, "loads_total", "ok"), counterSum(s, "loads_total", "shared")), result(1, 3*each-1))
	}},
	{"after a removal, no node waits for the old load", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s), new(database)
		slow := func(context.Context, string) (int, error) { time.Sleep(3 * time.Second); return 0, nil }
		wantResults(t, staggered(func() string { return result(m[0].GetOrLoad(ctx, "k", slow)) }, func() string {
			start, err := time.Now(), m[1].Delete(ctx, "k")
			return result(err, db.getOne(m[1], "k")(), time.Since(start) < 2*queryTime)
		}), "0 <nil>; <nil>1 <nil>true", readStored(m[2], "k"), "1")
	}},
	{"a hung load does not block later callers on other nodes", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s), new(database)
		longCtx, cancel := context.WithTimeout(ctx, time.Hour)
		hangs := func(ctx context.Context, _ string) (int, error) { <-ctx.Done(); return 0, ctx.Err() }
		go m[0].GetOrLoad(longCtx, "k", hangs)
		defer cancel()
		time.Sleep(11 * time.Second)
		broken := &database{err: errors.New("broken")}
		wantResults(t, broken.getOne(m[1], "k")(), "1 broken")
		time.Sleep(time.Second) // the first load renews its lease
		wantResults(t, db.getOne(m[1], "k")(), "1 <nil>")
	}},
	{"a caller that gives up while acquiring a lease does not leak it", func(t *testing.T, s *fixture) {
		m := openOnAll(t, s)
		for i, node := range threeNodes {
			s.Delay(node, threeNodes[(i+1)%3], 2*time.Millisecond)
			defer s.Delay(node, threeNodes[(i+1)%3], 0)
		}
		for i := range 30 {
			canceled, cancel := context.WithCancel(ctx)
			time.AfterFunc(time.Duration(i/3+1)*time.Millisecond, cancel)
			_, _ = m[i%3].GetOrLoad(canceled, fmt.Sprint(i), func(context.Context, string) (int, error) {
				<-canceled.Done()
				return 0, canceled.Err()
			})
			start := time.Now()
			wantLoad(t, m[(i+1)%3], fmt.Sprint(i), loadValue(1), 1)
			wantResults(t, result(time.Since(start) < 2*queryTime), "true")
		}
	}},
	{"a stuck store blocks neither other keys nor later callers", func(t *testing.T, s *fixture) {
		openOnAll(t, s)
		db, leader, isolated := new(database), s.Leader().Name, s.Followers()[0].Name
		staggered(db.getOne(openOn[int](t, s, leader), "a"), func() string {
			values, err := openOn[int](t, s, isolated).GetOrLoadMany(ctx, []string{"a", "b"}, db.loadMany)
			wantResults(t, result(len(values), err), "2 <nil>")
			return ""
		}, func() string { s.Isolate(isolated); return "" })
		s.Heal()
		s.WaitReady()
		m := openOn[int](t, s, s.Leader().Name)
		s.Isolate(s.Leader().Name)
		for range 2 {
			start := time.Now()
			wantLoad(t, m, "c", loadValue(1), 1)
			wantResults(t, result(s.partitioned || time.Since(start) < 3*queryTime), "true")
		}
	}},
	{"another node loads if the loading node is isolated", func(t *testing.T, s *fixture) {
		openOnAll(t, s)
		loader, other := s.Followers()[0].Name, s.Followers()[1].Name
		slow := func(context.Context, string) (int, error) { time.Sleep(4 * time.Second); return 0, nil }
		wantResults(t, staggered(
			func() string { return result(openOn[int](t, s, loader).GetOrLoad(ctx, "k", slow)) },
			new(database).getOne(openOn[int](t, s, other), "k"),
			func() string { s.Isolate(loader); return "cut" }), "0 <nil>; 1 <nil>; cut")
	}},
	{"GetOrLoadMany loads the missing keys with one call", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s), new(database)
		ok(t, m[0].Set(ctx, "a", 0))
		wantResults(t, db.getMany(m[0], "a", "b", "c", "b", "none")(), "map[a:0 b:1 c:1] <nil>",
			db.getMany(m[1], "a", "b", "c")(), "map[a:0 b:1 c:1] <nil>",
			db.getMany(m[1], "c", "none")(), "map[c:1] <nil>",
			db.getMany(m[2], "none")(), "map[] <nil>",
			db.getMany(m[2])(), "map[] <nil>",
			db.queryLog(), "[[b c none] [none] [none]]", readStored(m[0], "unrequested"), "nothing")
		_, err := m[0].GetOrLoadMany(ctx, []string{"a"}, nil)
		wantErr(t, err, imdgo.ErrInvalid)
	}},
	{"callers of many keys share each of them", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s), new(database)
		wantResults(t, staggered(db.getMany(m[0], "a", "b", "none"), db.getMany(m[1], "b", "c", "none"),
			db.getMany(m[0], "a", "c", "d", "none"), db.getOne(m[2], "d"), db.getMany(m[2], "a", "b")),
			"map[a:1 b:1] <nil>; map[b:1 c:2] <nil>; map[a:1 c:2 d:3] <nil>; 3 <nil>; map[a:1 b:1] <nil>",
			db.queryLog(), "[[a b none] [c] [d] [none]]") // only a value is shared between nodes
	}},
	{"concurrent calls of GetOrLoad and GetOrLoadMany each report a missing row", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s), new(database)
		for _, second := range m[:2] {
			wantResults(t,
				staggered(db.getMany(m[0], "none"), db.getOne(second, "none")), "map[] <nil>; 0 imdgo: not found",
				staggered(db.getOne(m[0], "none"), db.getMany(second, "none")), "0 imdgo: not found; map[] <nil>")
		}
	}},
	{"after a failed load, each waiting node queries its source", func(t *testing.T, s *fixture) {
		m, db, broken := openOnAll(t, s), new(database), &database{err: errors.New("broken")}
		wantResults(t, staggered(broken.getMany(m[0], "a", "b"), db.getMany(m[1], "b", "c")),
			"map[] broken; map[b:2 c:1] <nil>", readStored(m[0], "a"), "nothing")
	}},
	{"keys that change during a batch load are not stored", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s), new(database)
		wantResults(t, staggered(db.getMany(m[0], "deleted", "set", "unchanged"),
			func() string { return result(m[1].Delete(ctx, "deleted"), m[1].Set(ctx, "set", 7)) }),
			"map[deleted:1 set:1 unchanged:1] <nil>; <nil> <nil>",
			readStored(m[2], "deleted"), "nothing", readLatest(m[2], "set"), "7", readLatest(m[2], "unchanged"), "1")
	}},
	{"a batch load may need several requests and operations", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s), new(database)
		var keys []string
		for i := range rounds(25_000) {
			keys = append(keys, fmt.Sprintf("%40d", i))
		}
		for _, m := range m[:2] {
			values, err := m.GetOrLoadMany(ctx, keys, db.loadMany)
			wantResults(t, result(len(values), slices.Max(slices.Collect(maps.Values(values))), err),
				result(len(keys), 1, nil))
		}
	}},
	{"an isolated node returns the values of a batch load", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s), new(database)
		s.Isolate("n2")
		wantResults(t, db.getMany(m[1], "a", "b", "none")(), "map[a:1 b:1] <nil>")
	}},
}

var refreshOpts = []imdgo.MapOption{imdgo.TTL(10 * time.Second), imdgo.RefreshAfter(2 * time.Second)}

// wantImmediate checks that call returns want without waiting for the source.
func wantImmediate(t *testing.T, call func() string, want string) {
	t.Helper()
	start := time.Now()
	wantResults(t, call(), want, result(time.Since(start) < queryTime), "true")
}

var refreshSpecs = []spec{
	{"one node replaces an old value in the background", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s, refreshOpts...), new(database)
		wantResults(t, db.getMany(m[0], "k", "unused")(), "map[k:1 unused:1] <nil>")
		for _, pause := range []time.Duration{time.Second, 3 * time.Second / 2} { // fresh, then due for a refresh
			time.Sleep(pause)
			for i := range 30 {
				wantImmediate(t, db.getOne(m[i%3], "k"), "1 <nil>")
			}
		}
		time.Sleep(2 * queryTime)
		for _, m := range m {
			wantImmediate(t, db.getOne(m, "k"), "2 <nil>")
		}
		wantResults(t, ttlSeconds[int](t, s, "k"), "10s", result(mapInfo(s).RefreshAfter), "2s")
		time.Sleep(11 * time.Second)
		wantResults(t, db.queryLog(), "[[k unused] [k]]", readLatest(m[0], "k"), "nothing")
	}},
	{"GetOrLoadMany refreshes its old values with one call", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s, refreshOpts...), new(database)
		db.getMany(m[0], "a", "b")()
		time.Sleep(3 * time.Second)
		ok(t, m[1].Set(ctx, "c", 0))
		wantImmediate(t, db.getMany(m[1], "a", "b", "c"), "map[a:1 b:1 c:0] <nil>")
		time.Sleep(2 * queryTime)
		wantResults(t, db.getMany(m[2], "a", "b", "c")(), "map[a:2 b:2 c:0] <nil>", db.queryLog(), "[[a b] [a b]]")
	}},
	{"a refresh neither replaces a newer value nor resurrects an entry", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s, refreshOpts...), new(database)
		db.getMany(m[0], "deleted", "set")()
		time.Sleep(3 * time.Second)
		staggered(db.getOne(m[0], "deleted"), db.getOne(m[0], "set"))
		ok(t, errors.Join(m[1].Delete(ctx, "deleted"), m[1].Set(ctx, "set", 7)))
		time.Sleep(2 * queryTime)
		wantResults(t, db.queryLog(), "[[deleted set] [deleted] [set]]",
			readLatest(m[2], "deleted"), "nothing", readLatest(m[2], "set"), "7")
	}},
	{"a refresh that outlasts the entry serves the callers that miss it", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s, refreshOpts...), &database{extraLatency: time.Second}
		ok(t, m[0].Set(ctx, "k", 0))
		time.Sleep(9500 * time.Millisecond)
		wantImmediate(t, db.getOne(m[0], "k"), "0 <nil>")
		time.Sleep(700 * time.Millisecond)
		wantResults(t, db.getOne(m[1], "k")(), "1 <nil>", db.queryLog(), "[[k]]")
	}},
	{"a failed refresh keeps the entry and is retried", func(t *testing.T, s *fixture) {
		m, db := openOnAll(t, s, refreshOpts...)[1], new(database)
		db.getOne(m, "k")()
		db.setErr(errors.New("broken"))
		time.Sleep(3 * time.Second)
		for range 60 {
			wantImmediate(t, db.getOne(m, "k"), "1 <nil>")
			time.Sleep(50 * time.Millisecond)
		}
		attempts := counterSum(s, "loads_total", "error") // the node pauses for 1 s, and then for 2 s
		wantResults(t, result(attempts, s.log.count("event=refresh_failed")), "2 1")
		time.Sleep(5 * time.Second)
		wantResults(t, readLatest(m, "k"), "nothing")
	}},
	{"a panic in a refresh reaches no caller", func(t *testing.T, s *fixture) {
		m := openOnAll(t, s, refreshOpts...)[0]
		ok(t, m.Set(ctx, "k", 0))
		time.Sleep(3 * time.Second)
		var calls atomic.Int32
		wantLoad(t, m, "k", func(context.Context, string) (int, error) { calls.Add(1); panic("in a refresh") }, 0)
		time.Sleep(queryTime)
		wantResults(t, result(calls.Load(), s.log.count("in a refresh\\n")), "1 1")
		ok(t, s.Node("n1").Cache.Readable())
	}},
	{"the option needs a longer TTL", func(t *testing.T, s *fixture) {
		for _, opts := range [][]imdgo.MapOption{{imdgo.RefreshAfter(1)}, {imdgo.TTL(1), imdgo.RefreshAfter(1)},
			{imdgo.TTL(1), imdgo.RefreshAfter(0)}, {imdgo.MaxIdle(2), imdgo.RefreshAfter(1)}} {
			_, err := imdgo.OpenMap[string, int](s.Node("n1").Cache, "m", opts...)
			wantErr(t, err, imdgo.ErrInvalid)
		}
	}},
}
