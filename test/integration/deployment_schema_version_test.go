package integration

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// release is one release of a program. It reads a database row through a map, and counts its database
// queries.
type release[V comparable] struct {
	mapOf[V]
	wrap    func(int) V
	row     *atomic.Int64
	queries atomic.Int64
}

// twoReleases opens the map with one type on n1, and with another on the named node.
func twoReleases(t *testing.T, s *fixture, node string,
	opts ...imdgo.MapOption) (*release[productV1], *release[productV2]) {
	row := new(atomic.Int64)
	old := &release[productV1]{mapOf: openOn[productV1](t, s, "n1", opts...), row: row,
		wrap: func(n int) productV1 { return productV1{n} }}
	next := &release[productV2]{mapOf: openOn[productV2](t, s, node, opts...), row: row,
		wrap: func(n int) productV2 { return productV2{n} }}
	ok(t, old.Delete(ctx, "other"))
	ok(t, next.Delete(ctx, "other"))
	s.WaitReady()
	time.Sleep(time.Second) // until both have registered their schema versions
	return old, next
}

// wantQueries checks that several reads return the current row, and cause n queries.
func (r *release[V]) wantQueries(t *testing.T, n int64) {
	t.Helper()
	r.queries.Store(0)
	for range 3 {
		settle()
		wantLoad(t, r.mapOf, "k", func(context.Context, string) (V, error) {
			r.queries.Add(1)
			return r.wrap(int(r.row.Load())), nil
		}, r.wrap(int(r.row.Load())))
	}
	if got := r.queries.Load(); got != n {
		t.Errorf("%T: %d queries, want %d", *new(V), got, n)
	}
}

// entryOf describes the latest entry under key.
func entryOf[V any](m mapOf[V], key string) string {
	e, err := m.GetEntry(ctx, key, imdgo.Linearizable)
	return fmt.Sprint(e.Value, " ", err)
}

// visible returns how many of Get, GetMany, TTL, All and Snapshot find the map's only entry, "k".
func visible[V any](t *testing.T, m mapOf[V]) (n int) {
	t.Helper()
	settle()
	count := func(found bool) {
		if found {
			n++
		}
	}
	var items iter.Seq2[imdgo.Item[string, V], error]
	switch m := m.(type) {
	case *imdgo.Map[string, V]:
		_, found := m.Get("k")
		_, hasTTL := m.TTL("k")
		count(found)
		count(hasTTL)
		count(len(m.GetMany("k")) > 0)
		for range m.All() {
			n++
		}
		items = m.Snapshot(ctx)
	case *imdgo.PartitionedMap[string, V]:
		_, getErr := m.Get(ctx, "k")
		_, ttlErr := m.TTL(ctx, "k")
		for _, err := range []error{getErr, ttlErr} {
			count(err == nil)
			if err != nil {
				wantErr(t, err, imdgo.ErrNotFound)
			}
		}
		values, err := m.GetMany(ctx, "k")
		ok(t, err)
		count(len(values) > 0)
		items = m.All(ctx)
	}
	for _, err := range items {
		ok(t, err)
		n++
	}
	return n
}

func wantReload[Old any, New comparable](t *testing.T, s *fixture, old Old, want New) {
	t.Helper()
	ok(t, openOn[Old](t, s, "n1").Set(ctx, "k", old))
	settle()
	wantLoad(t, openOn[New](t, s, "n2"), "k", func(context.Context, string) (New, error) { return want, nil }, want)
}

func TestSchemaVersions(t *testing.T) {
	t.Parallel()
	type cart struct{ Items int }
	type lockedCart struct {
		Items  int
		Locked bool
	}
	addItem := func(c cart, _ bool) (cart, error) { return cart{c.Items + 1}, nil }
	checkSpecs(t, []spec{
		{"an entry of another version does not exist on any node", func(t *testing.T, s *fixture) {
			ok(t, openOn[productV1](t, s, "n1").Set(ctx, "k", productV1{9}))
			for _, node := range threeNodes {
				wantResults(t, result(visible(t, openOn[productV2](t, s, node))), "0",
					result(visible(t, openOn[string](t, s, node))), "0",
					result(visible(t, openOn[productV1](t, s, node, imdgo.SchemaVersion(0)))), "0",
					result(visible(t, openOn[*struct{ Price uint8 }](t, s, node)) >= 4), "true")
			}
		}},
		{"GetOrLoad loads after any change of the fields", func(t *testing.T, s *fixture) {
			wantReload(t, s, cart{1}, lockedCart{1, true})
			wantReload(t, s, productV1{9}, productV2{900})
			wantReload(t, s, "text", productV2{900})
			wantReload(t, s, productV1{9}, "text")
		}},
		{"GetEntry and Update fail, and name the version that rescues the entry", func(t *testing.T, s *fixture) {
			next, old := openOn[lockedCart](t, s, "n2"), openOn[cart](t, s, "n1")
			ok(t, next.Set(ctx, "k", lockedCart{1, true}))
			_, readErr := old.GetEntry(ctx, "k", imdgo.Linearizable)
			_, updateErr := old.Update(ctx, "k", addItem)
			for _, err := range []error{readErr, updateErr} {
				wantErr(t, err, imdgo.ErrMapMismatch)
				number := regexp.MustCompile(`SchemaVersion\((\d+)`).FindStringSubmatch(err.Error())[1]
				stored, _ := strconv.ParseUint(number, 10, 32)
				wantResults(t, entryOf(openOn[cart](t, s, "n3", imdgo.SchemaVersion(stored)), "k"), "{1} <nil>")
			}
			wantResults(t, entryOf(next, "k"), "{1 true} <nil>")
		}},
		{"Increment checks the version and the encoding", func(t *testing.T, s *fixture) {
			first := openOn[int](t, s, "n1", imdgo.SchemaVersion(1))
			ok(t, first.Set(ctx, "k", 5))
			ok(t, openOn[string](t, s, "n1", imdgo.SchemaVersion(1)).Set(ctx, "text", "5"))
			_, err := openOn[int](t, s, "n2", imdgo.SchemaVersion(2)).Increment(ctx, "k", 1)
			wantErr(t, err, imdgo.ErrMapMismatch)
			wantResults(t, result(strings.Contains(err.Error(), "SchemaVersion(1)")), "true",
				entryOf(first, "k"), "5 <nil>")
			_, err = first.Increment(ctx, "text", 1)
			wantErr(t, err, imdgo.ErrMapMismatch)
		}},
		{"with one explicit version, loads hit and Update keeps unknown fields", func(t *testing.T, s *fixture) {
			next := openOn[lockedCart](t, s, "n2", imdgo.SchemaVersion(1))
			old := openOn[cart](t, s, "n1", imdgo.SchemaVersion(1))
			ok(t, next.Set(ctx, "k", lockedCart{1, true}))
			wantLoad(t, old, "k", func(context.Context, string) (cart, error) { return cart{}, nil }, cart{1})
			_, err := old.Update(ctx, "k", addItem)
			ok(t, err)
			wantResults(t, entryOf(next, "k"), "{2 true} <nil>")
			ok(t, old.Set(ctx, "k", cart{3}))
			wantResults(t, entryOf(next, "k"), "{3 false} <nil>")
		}},
		{"Update keeps the fields of a release that names the derived version", func(t *testing.T, s *fixture) {
			old := openOn[cart](t, s, "n1")
			ok(t, old.Set(ctx, "k", cart{1}))
			_, err := openOn[lockedCart](t, s, "n2").GetEntry(ctx, "k", imdgo.Linearizable)
			var derived imdgo.SchemaVersion
			_, named, _ := strings.Cut(fmt.Sprint(err), "SchemaVersion(")
			_, err = fmt.Sscanf(named, "%v)", &derived)
			ok(t, err)
			next := openOn[lockedCart](t, s, "n3", derived)
			ok(t, next.Set(ctx, "k", lockedCart{1, true}))
			_, err = old.Update(ctx, "k", addItem)
			ok(t, err)
			wantResults(t, entryOf(next, "k"), "{2 true} <nil>")
		}},
		{"conditional writes and removals act on the key", func(t *testing.T, s *fixture) {
			old, next := openOn[productV1](t, s, "n1"), openOn[productV2](t, s, "n2")
			ok(t, old.SetMany(ctx, map[string]productV1{"k": {1}, "deleted": {1}}))
			version, stored, err := next.SetIfAbsent(ctx, "k", productV2{2})
			wantApplied(t, "SetIfAbsent", stored, err, false)
			_, stored, err = next.SetIfVersion(ctx, "k", version, productV2{2})
			wantApplied(t, "SetIfVersion", stored, err, true)
			ok(t, next.Delete(ctx, "deleted"))
			_, err = old.GetEntry(ctx, "deleted", imdgo.Linearizable)
			wantErr(t, err, imdgo.ErrNotFound)
		}},
		{"maps of any ignore versions and write none", func(t *testing.T, s *fixture) {
			untyped := openOn[any](t, s, "n1")
			texts, carts := openOn[string](t, s, "n2"), openOn[cart](t, s, "n3")
			ok(t, texts.Set(ctx, "text", "raw"))
			ok(t, carts.Set(ctx, "cart", cart{1}))
			wantResults(t, entryOf(untyped, "text"), "raw <nil>", entryOf(untyped, "cart"), "map[Items:1] <nil>")
			ok(t, untyped.SetMany(ctx, map[string]any{"text": "packed", "cart": lockedCart{2, true}}))
			_, err := carts.Update(ctx, "cart", addItem)
			ok(t, err)
			wantResults(t, entryOf(texts, "text"), "packed <nil>",
				entryOf(untyped, "cart"), "map[Items:3 Locked:true] <nil>")
		}},
		{"the management API follows a change of the encoding", func(t *testing.T, s *fixture) {
			ok(t, openOn[string](t, s, "n1").Set(ctx, "old", "text"))
			numbers := openOn[int](t, s, "n1")
			ok(t, numbers.Set(ctx, "k", 1))
			tool := rawMap(t, s.Node("n1").Cache, s.name)
			ok(t, tool.Set(ctx, "k", []byte("2"), nil))
			e, err := tool.Read(ctx, "old", true)
			ok(t, err)
			wantResults(t, string(e.JSON), `"text"`, result(e.Raw), "true", entryOf(numbers, "k"), "2 <nil>")
		}},
		{"another key type needs another name", func(t *testing.T, s *fixture) {
			ok(t, openOn[int](t, s, "n1").Set(ctx, "k", 1))
			_, err := imdgo.OpenMap[int, int](s.Node("n1").Cache, s.name)
			wantErr(t, err, imdgo.ErrMapMismatch)
			wantResults(t, result(strings.Contains(err.Error(), "another name")), "true")
		}},
	})
}

func TestSchemaMismatchesAreReported(t *testing.T) {
	t.Parallel()
	forEachKind(t, "metric, log and problem", func(t *testing.T, s *fixture) {
		s.start(t)
		old, next := twoReleases(t, s, "n2")
		ok(t, old.Set(ctx, "k", productV1{1}))
		for range 3 {
			entryOf(next.mapOf, "k")
			time.Sleep(2 * time.Second)
		}
		var total float64
		for _, m := range s.Node("n2").Cache.Cluster().Metrics() {
			for _, sample := range m.Samples {
				if m.Name == "imdgo_schema_mismatches_total" && sample.Labels[0].Value == s.name {
					total = sample.Value
				}
			}
		}
		logged := regexp.MustCompile(`event=schema_mismatch .*map=m .*type=integration.productV2`)
		wantResults(t, result(total), "3", result(len(logged.FindAllString(s.log.String(), -1))), "1",
			result(len(problemsNamed(s.Node("n3").Cache, "schema_mismatch"))), "1")
		wantResolved(t, s.Cluster, 65*time.Second, "schema_mismatch")
	})
}

func TestWatchSeesOnlyItsSchemaVersion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 1)
		old, next := mapOn[productV1](t, c, "n1", "m"), mapOn[productV2](t, c, "n1", "m")
		ok(t, next.Set(ctx, "foreign", productV2{1}))
		time.AfterFunc(time.Second, func() {
			ok(t, next.Set(ctx, "foreign", productV2{2}))
			ok(t, next.Set(ctx, "k", productV2{3}))
			ok(t, old.Set(ctx, "k", productV1{4}))
			ok(t, next.Set(ctx, "k", productV2{5}))
			ok(t, next.Delete(ctx, "k", "foreign"))
		})
		var got []string
		for batch, err := range old.Watch(ctxWithin(2 * time.Second)) {
			if err != nil {
				wantErr(t, err, context.DeadlineExceeded)
			}
			for _, change := range batch {
				got = append(got, fmt.Sprintf("%v %s %v", change.Kind, change.Key, change.Value))
			}
		}
		wantResults(t, result(got), "[EntrySet k {4} EntryDeleted k {4}]")
	})
}

func TestTwoReleasesRunTogether(t *testing.T) {
	t.Parallel()
	bothHit := func(node string) func(*testing.T, *fixture) {
		return func(t *testing.T, s *fixture) {
			old, next := twoReleases(t, s, node)
			removals := []func(context.Context, ...string) error{old.Invalidate, next.Invalidate, old.Delete}
			for _, invalidate := range removals {
				old.row.Add(1)
				ok(t, invalidate(ctx, "k"))
				old.wantQueries(t, 1)
				next.wantQueries(t, 1)
				before := s.Node(node).Cache.Stats()
				next.wantQueries(t, 0)
				after := s.Node(node).Cache.Stats()
				wantResults(t, result(after.Hits-before.Hits, after.Misses-before.Misses), "3 0")
				old.wantQueries(t, 0)
			}
		}
	}
	checkSpecs(t, []spec{
		{"both get hits, and an invalidation reaches both", bothHit("n2")},
		{"so do two maps in one process", bothHit("n1")},
		{"a linearizable map caches nothing beside the other's entry", func(t *testing.T, s *fixture) {
			old, next := twoReleases(t, s, "n3", imdgo.Linearizable)
			old.wantQueries(t, 1)
			next.wantQueries(t, 3)
			old.wantQueries(t, 0)
		}},
		{"a value beside the other's entry outlasts a minute, but not RefreshAfter", func(t *testing.T, s *fixture) {
			old, next := twoReleases(t, s, "n2", imdgo.TTL(time.Hour), imdgo.RefreshAfter(70*time.Second))
			old.wantQueries(t, 1)
			next.wantQueries(t, 1)
			time.Sleep(time.Minute)
			next.wantQueries(t, 0)
			time.Sleep(10 * time.Second)
			next.wantQueries(t, 1)
		}},
		{"such a value expires with its own TTL", func(t *testing.T, s *fixture) {
			old, next := twoReleases(t, s, "n2")
			next.mapOf = openOn[productV2](t, s, "n2",
				imdgo.TTLFunc(func(string, productV2) time.Duration { return time.Second }))
			old.wantQueries(t, 1)
			next.wantQueries(t, 1)
			time.Sleep(time.Second)
			next.wantQueries(t, 1)
		}},
		{"a load that an invalidation overtakes is not kept beside a later entry", func(t *testing.T, s *fixture) {
			old, next := twoReleases(t, s, "n2")
			old.wantQueries(t, 1)
			wantLoad(t, next.mapOf, "k", func(context.Context, string) (productV2, error) {
				old.row.Add(1)
				ok(t, old.Invalidate(ctx, "k"))
				old.wantQueries(t, 1)
				return productV2{0}, nil
			}, productV2{0})
			next.wantQueries(t, 1)
		}},
		{"one type with two versions shares no load", func(t *testing.T, s *fixture) {
			go openOn[int](t, s, "n1", imdgo.SchemaVersion(1)).GetOrLoad(ctx, "k",
				(&countingSource{latency: time.Second}).load)
			time.Sleep(500 * time.Millisecond)
			wantLoad(t, openOn[int](t, s, "n1", imdgo.SchemaVersion(2)), "k",
				func(context.Context, string) (int, error) { return 7, nil }, 7)
			time.Sleep(time.Second)
		}},
	})
}

func TestRemainingReleaseTakesOverTheEntries(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, option := range map[string]imdgo.MapOption{
		"TTL": imdgo.TTL(time.Hour), "MaxIdle": imdgo.MaxIdle(5 * time.Minute), "MaxEntries": imdgo.MaxEntries(1000),
	} {
		forEachKind(t, name, func(t *testing.T, s *fixture) {
			s.start(t)
			s.Start("canary")
			old, canary := twoReleases(t, s, "canary", option)
			canary.wantQueries(t, 1)
			old.wantQueries(t, 1)
			ok(t, s.Node("canary").Cache.Leave(ctx))
			s.Stop("canary")
			time.Sleep(5 * time.Second)
			old.wantQueries(t, 0) // its local value is still valid
			cold := &release[productV1]{mapOf: openOn[productV1](t, s, "n2", option), wrap: old.wrap, row: old.row}
			cold.wantQueries(t, 1)
			wantResults(t, entryOf(old.mapOf, "k"), "{0} <nil>")
		})
	}
}

func TestEndOfDeploymentCausesNoStampede(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		s.Start("old")
		old, keys := openOn[int](t, s, "old", imdgo.SchemaVersion(1)), manyKeys("", 20)
		ok(t, old.SetMany(ctx, valuesFor(keys, 0)))
		all, db := openOnAll(t, s, imdgo.SchemaVersion(2)), countingSource{latency: queryTime}
		time.Sleep(time.Second) // until all have registered their schema versions
		readEverywhere := func(keys []string) {
			var callers sync.WaitGroup
			for _, m := range all {
				for _, key := range keys {
					callers.Go(func() {
						_, err := m.GetOrLoad(ctx, key, db.load)
						ok(t, err)
					})
				}
			}
			callers.Wait()
		}
		warm, cold := keys[:10], keys[10:]
		readEverywhere(warm)
		db.wantQueries(t, len(all)*len(warm))

		s.Leave("old")
		time.Sleep(12 * time.Second)
		db.queries.Store(0)
		readEverywhere(cold)
		db.wantQueries(t, len(cold))
		db.queries.Store(0)
		readEverywhere(warm)
		if s.partitioned { // a node drops the local values of a partition that moves to it
			atMost(t, "queries for warm keys", int(db.queries.Load()), len(warm))
		} else {
			db.wantQueries(t, 0)
		}
	})
}

func TestReleasesDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	checkSpecs(t, []spec{
		{"another version", func(t *testing.T, s *fixture) { wantOwnLoad(t, s, imdgo.SchemaVersion(2)) }},
		{"an added TagsFunc", func(t *testing.T, s *fixture) {
			wantOwnLoad(t, s, imdgo.SchemaVersion(1), imdgo.TagsFunc(func(string, int) []string { return nil }))
		}},
	})
}

// wantOwnLoad checks that a map with the given options does not wait for a slow load of schema version 1.
func wantOwnLoad(t *testing.T, s *fixture, opts ...imdgo.MapOption) {
	old, next := openOn[int](t, s, "n1", imdgo.SchemaVersion(1)), openOn[int](t, s, "n2", opts...)
	ok(t, old.Delete(ctx, "other"))
	ok(t, next.Delete(ctx, "other"))
	var slow sync.WaitGroup
	defer slow.Wait()
	slow.Go(func() {
		_, err := old.GetOrLoad(ctx, "k", (&countingSource{latency: time.Second}).load)
		ok(t, err)
	})
	time.Sleep(queryTime)
	wantFasterThan(t, queryTime, func() { wantLoad(t, next, "k", loadsValue(7, nil), 7) })
}

// docs/deploying.md quotes the result.
func TestChangedTypeGetsThreePercentOfAFullCache(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const budget, size = 40 << 20, 10_000
		cache := newSingleNode(t, imdgo.WithMemoryBytes(budget))
		old := open[string, []byte](t, cache, "m", imdgo.SchemaVersion(1))
		next := open[string, []byte](t, cache, "m", imdgo.SchemaVersion(2))
		for _, key := range manyKeys("", budget/size) {
			ok(t, old.Set(ctx, key, make([]byte, size)))
		}
		time.Sleep(time.Second) // until both have registered their schema versions

		queries := 0
		isHit := func(key string) bool {
			before := queries
			_, err := next.GetOrLoad(ctx, key, func(context.Context, string) ([]byte, error) {
				queries++
				return make([]byte, size), nil
			})
			ok(t, err)
			return queries == before
		}
		var keys []string
		for key := range old.All() {
			keys = append(keys, key)
		}
		for _, key := range keys {
			isHit(key)
		}
		held := 0
		for _, key := range slices.Backward(keys) { // the first miss evicts a value that has yet to be counted
			if !isHit(key) {
				break
			}
			held += size
		}
		if percent := 100 * float64(held) / budget; percent < 2.5 || percent > 4 {
			t.Errorf("the new release holds %.1f %% of the budget, want about 3 %%", percent)
		}
	})
}

func TestValueThatIsCachedDuringAnOutageIsAHit(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "within its own TTL", func(t *testing.T, s *fixture, m [3]mapOf[int]) {
		s.Isolate("n1")
		time.Sleep(5 * time.Second)
		var db countingSource
		before := s.Node("n1").Cache.Stats()
		for _, want := range []int{1, 1, 1, 2} {
			wantLoad(t, m[0], "k", db.load, want)
			time.Sleep(400 * time.Millisecond)
		}
		after := s.Node("n1").Cache.Stats()
		wantResults(t, result(after.Hits-before.Hits, after.Misses-before.Misses), "2 2")
	}, imdgo.TTLFunc(func(string, int) time.Duration { return time.Second }))
}

// The program has changed a field's type but kept its schema version.
func TestEntryOfAnotherTypeIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log lockedBuffer
		c := newSingleNode(t, imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		old := open[string, productV1](t, c, "orders", imdgo.SchemaVersion(1))
		m := open[string, productV3](t, c, "orders", imdgo.SchemaVersion(1))
		ok(t, old.Set(ctx, "k", productV1{7}, imdgo.TTL(time.Hour)))
		before := c.Stats()
		if v, found := m.Get("k"); found {
			t.Errorf("Get returned %v", v)
		}
		e, err := m.GetEntry(ctx, "k")
		wantErr(t, err, imdgo.ErrMapMismatch)
		if s := c.Stats(); s.Hits != before.Hits || s.Misses != before.Misses+2 {
			t.Errorf("%d hits and %d misses, want 0 and 2", s.Hits-before.Hits, s.Misses-before.Misses)
		}
		if ttl, found := m.TTL("k"); found {
			t.Errorf("TTL returned %v", ttl)
		}
		for k, v := range m.All() {
			t.Errorf("All returned %s: %v", k, v)
		}
		// The undecodable entry still counts as present: it takes up memory, and may be another node's
		// lock.
		now, stored, err := m.SetIfAbsent(ctx, "k", productV3{"of SetIfAbsent"})
		if m.Len() != 1 || stored || now == 0 || now != e.Version || err != nil {
			t.Errorf("Len %d, SetIfAbsent %v, %v, %v, GetEntry has version %d", m.Len(), now, stored, err, e.Version)
		}
		loads := 0
		for range 3 {
			v, err := m.GetOrLoad(ctx, "k", func(context.Context, string) (productV3, error) {
				loads++
				return productV3{"loaded"}, nil
			})
			if v.Price != "loaded" || err != nil {
				t.Errorf("GetOrLoad returned %v, %v", v, err)
			}
		}
		if loads != 1 {
			t.Errorf("%d loads, want 1", loads)
		}
		warnings := log.count("map=orders type=integration.productV3")
		time.Sleep(time.Minute)
		ok(t, old.Set(ctx, "k", productV1{7}))
		m.Get("k")
		m.Get("k")
		if again := log.count("map=orders type=integration.productV3"); warnings != 1 || again != 2 {
			t.Errorf("%d warnings in the first minute, %d after the second:\n%s", warnings, again, log.String())
		}
	})
}
