package integration

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func TestSurvivorOfTwoNodesIsALocalCache(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.Cluster = imdgotest.NewCluster(t, 2)
		survivor := s.Followers()[0].Name
		m, db, keys := openOn[int](t, s, survivor), new(countingSource), manyKeys("", 20)
		ok(t, m.Delete(ctx, "other"))
		s.Kill(s.Leader().Name)
		time.Sleep(time.Second)
		s.name = "first used during the outage"
		maps := []mapOf[int]{m, openOn[int](t, s, survivor)}
		readAll := func() {
			for _, m := range maps {
				for _, key := range keys[1:] {
					_, err := m.GetOrLoad(ctx, key, db.load)
					ok(t, err)
				}
				_, err := m.GetOrLoadMany(ctx, keys, db.loadMany)
				ok(t, err)
			}
		}
		wantFasterThan(t, 0, readAll)
		time.Sleep(minLocalLife)
		wantFasterThan(t, 0, readAll)
		db.wantQueries(t, len(maps)*len(keys))
		time.Sleep(maxLocalLife - minLocalLife)
		wantFasterThan(t, 0, readAll)
		db.wantQueries(t, 2*len(maps)*len(keys))
	})
}

func TestNodeThatStartsDuringAnOutageIsALocalCache(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		for _, name := range threeNodes {
			s.Kill(name)
		}
		if err := s.Start("n1").Cache.WaitReady(ctx); !errors.Is(err, imdgo.ErrNoLeader) {
			t.Fatalf("WaitReady without a deadline returned %v, want ErrNoLeader", err)
		}
		m, db := openOn[int](t, s, "n1"), new(countingSource)
		get := func() string { return result(m.GetOrLoad(ctx, "k", db.load)) }
		wantFasterThan(t, 0, func() {
			wantResults(t, get(), "1 <nil>", get(), "1 <nil>")
			ok(t, m.Invalidate(ctx, "k"))
			wantResults(t, get(), "2 <nil>")
		})
		s.Start("n2")
		s.WaitReady()
	})
}

func TestCallersShareALoadDuringAnOutage(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, all [3]mapOf[int]) {
		ok(t, errors.Join(all[0].Set(ctx, "invalidated", 0), all[0].Set(ctx, "expired", 0, imdgo.TTL(queryTime)),
			all[0].Delete(ctx, "deleted")))
		m := handleOn(all, isolateFollower(s))
		defer s.Heal()
		ok(t, m.Invalidate(ctx, "invalidated"))
		for _, key := range []string{"new", "invalidated", "expired", "deleted"} {
			db := countingSource{latency: queryTime}
			get := func() string { return result(m.GetOrLoad(ctx, key, db.load)) }
			wantResults(t, key+staggered(get, get, get), key+"1 <nil>; 1 <nil>; 1 <nil>")
		}
	})
}

// unreadable can be encoded, but not decoded.
type unreadable int

func (unreadable) MarshalBinary() ([]byte, error) { return []byte{1}, nil }
func (*unreadable) UnmarshalBinary([]byte) error  { return errors.New("unreadable") }

func TestUnreadableValueIsNotCachedLocally(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		m := openOn[unreadable](t, s, isolateFollower(s).Name)
		defer s.Heal()
		for n := range 2 {
			wantLoad(t, m, "k", loadValue(unreadable(n+1)), unreadable(n+1))
		}
	})
}

func TestLocalValueExpires(t *testing.T) {
	t.Parallel()
	const ttl = 2 * time.Second
	for name, c := range map[string]struct {
		mapOpts  []imdgo.MapOption
		callOpts []imdgo.WriteOption
	}{
		"with the TTL of the map":  {mapOpts: []imdgo.MapOption{imdgo.TTL(ttl)}},
		"with the TTL of the call": {[]imdgo.MapOption{imdgo.TTL(time.Hour)}, []imdgo.WriteOption{imdgo.TTL(ttl)}},
		"with MaxStaleness":        {mapOpts: []imdgo.MapOption{imdgo.TTL(time.Hour), imdgo.MaxStaleness(ttl)}},
	} {
		runOnAllNodes(t, name, func(t *testing.T, s *fixture, all [3]mapOf[int]) {
			// The age of a cached value counts from the start of its load.
			m, db := handleOn(all, isolateFollower(s)), countingSource{latency: time.Second}
			defer s.Heal()
			get := func() string { return result(m.GetOrLoad(ctx, "k", db.load, c.callOpts...)) }
			wantResults(t, get(), "1 <nil>")
			time.Sleep(ttl - db.latency - time.Millisecond)
			wantResults(t, get(), "1 <nil>")
			time.Sleep(time.Millisecond)
			wantResults(t, get(), "2 <nil>")
		}, c.mapOpts...)
	}
}

func TestEveryWriteEvictsTheLocalValue(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, all [3]mapOf[int]) {
		node := isolateFollower(s)
		defer s.Heal()
		m, other := handleOn(all, node), openOn[int](t, s, node.Name)
		time.Sleep(4 * time.Second)
		keep := func(old int, _ bool) (int, error) { return old, nil }
		for name, write := range map[string]func(ctx context.Context, key string){
			"Set":             func(ctx context.Context, key string) { _ = other.Set(ctx, key, 0) },
			"SetMany":         func(ctx context.Context, key string) { _ = other.SetMany(ctx, map[string]int{key: 0}) },
			"SetIfAbsent":     func(ctx context.Context, key string) { _, _, _ = other.SetIfAbsent(ctx, key, 0) },
			"invalid Set":     func(ctx context.Context, key string) { _ = other.Set(ctx, key, 0, imdgo.TTL(-1)) },
			"Update":          func(ctx context.Context, key string) { _, _ = other.Update(ctx, key, keep) },
			"Increment":       func(ctx context.Context, key string) { _, _ = other.Increment(ctx, key, 1) },
			"Expire":          func(ctx context.Context, key string) { _, _ = other.Expire(ctx, key, 1) },
			"Delete":          func(ctx context.Context, key string) { _ = other.Delete(ctx, key) },
			"DeleteIfVersion": func(ctx context.Context, key string) { _, _ = other.DeleteIfVersion(ctx, key, 1) },
			"Invalidate":      func(ctx context.Context, key string) { _ = other.Invalidate(ctx, key) },
			"Clear":           func(ctx context.Context, _ string) { _ = other.Clear(ctx) },
			"Drop":            func(ctx context.Context, _ string) { _ = node.Cache.Cluster().Drop(ctx, s.name) },
		} {
			db := countingSource{latency: queryTime}
			get := func() string { return result(m.GetOrLoad(ctx, name, db.load)) }
			change := func() string { write(ctxWithin(time.Millisecond), name); return name }
			// The second load is in flight during the write, and must not add its value.
			wantResults(t, get(), "1 <nil>", get(), "1 <nil>", change(), name,
				staggered(get, change), "2 <nil>; "+name, get(), "3 <nil>", get(), "3 <nil>")
		}
		if e, err := m.GetEntry(ctxWithin(queryTime), "Set"); err == nil {
			t.Errorf("GetEntry finds the local value %d", e.Value)
		}
	})
}

func TestLocalValuesAreDroppedAfterOutage(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, all [3]mapOf[int]) {
		node, db, gate := isolateFollower(s), new(countingSource), make(chan struct{})
		m := handleOn(all, node)
		wantLoad(t, m, "cached", db.load, 1)
		var caller sync.WaitGroup
		caller.Go(func() {
			wantLoad(t, m, "in flight", func(context.Context, string) (int, error) { <-gate; return 0, nil }, 0)
		})
		settle()
		s.Heal()
		waitWritable(t, m, "cached")
		waitWritable(t, m, "in flight")
		s.Isolate(node.Name) // no GetOrLoad has run since the leader returned
		defer s.Heal()
		time.Sleep(time.Second)
		close(gate)
		caller.Wait()
		wantLoad(t, m, "cached", db.load, 2)
		wantLoad(t, m, "in flight", db.load, 3)
	})
}

func TestLocalValuesUseFreeMemory(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		const budget = 16 << 20
		s.start(t, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget)))
		node := isolateFollower(s)
		defer s.Heal()
		m, value := openOn[string](t, s, node.Name), strings.Repeat("v", 10_000)
		load := func(context.Context, string) (string, error) { return value, nil }
		fail := func(context.Context, string) (string, error) { return "", errors.New("not cached") }
		for _, key := range manyKeys("", budget/len(value)) {
			wantLoad(t, m, key, load, value)
			wantLoad(t, m, "0", fail, value) // keeps "0" recently used
		}
		if used := node.Cache.Stats().DecodedBytes; used < budget/5 || used > budget*3/4 {
			t.Errorf("local values use %d of %d bytes", used, budget)
		}
		time.Sleep(maxLocalLife + 10*time.Second) // expired values are freed every 10 s
		wantResults(t, result(node.Cache.Stats().DecodedBytes), "0")
	})
}

// The node catches up with the leader before it has freed the values that it cached locally during the
// outage.
func TestLocalValuesYieldToEntries(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		const budget = 8 << 20
		s.start(t, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget)))
		node := isolateFollower(s)
		m, value := openOn[string](t, s, node.Name), strings.Repeat("v", 10_000)
		keys := manyKeys("", budget/len(value))
		for _, key := range keys {
			wantLoad(t, m, key, func(context.Context, string) (string, error) { return value, nil }, value)
		}
		borrowed := node.Cache.Stats().DecodedBytes
		s.Heal()
		s.WaitReady()
		entries := open[string, string](t, node.Cache, "entries")
		for _, key := range keys {
			ok(t, entries.Set(ctx, key, value))
			if stats := node.Cache.Stats(); stats.UsedBytes > stats.BudgetBytes {
				t.Fatalf("the node uses %d of %d bytes", stats.UsedBytes, stats.BudgetBytes)
			}
		}
		if used := node.Cache.Stats().DecodedBytes; used == 0 || used > borrowed/2 {
			t.Errorf("local values use %d bytes in a full cache and %d in an empty one", used, borrowed)
		}
	})
}
