package integration

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// ttlOf returns the remaining TTL of an entry without renewing it.
func ttlOf(t *testing.T, s *fixture, key string) time.Duration {
	t.Helper()
	settle()
	e, err := openOn[int](t, s, "n1").GetEntry(ctx, key, imdgo.Linearizable)
	ok(t, err)
	if e.ExpiresAt.IsZero() {
		return 0
	}
	return e.ExpiresAt.Sub(s.Clock().Node("n1").Now()).Round(100 * time.Millisecond)
}

// readAll reads keys with GetMany, and returns the number of hits.
func readAll(t *testing.T, m mapOf[int], keys ...string) int {
	t.Helper()
	if p, isPartitioned := m.(*imdgo.PartitionedMap[string, int]); isPartitioned {
		values, err := p.GetMany(ctx, keys...)
		ok(t, err)
		return len(values)
	}
	return len(m.(*imdgo.Map[string, int]).GetMany(keys...))
}

// storeKeys stores n entries with keys padded to length, and returns the keys.
func storeKeys(t *testing.T, m mapOf[int], n, length int) (keys []string) {
	t.Helper()
	values := make(map[string]int)
	for i := range n {
		keys = append(keys, fmt.Sprintf("%0*d", length, i))
		values[keys[i]] = 1
		if len(values)*length >= 50_000 || i == n-1 {
			ok(t, m.SetMany(ctx, values))
			clear(values)
		}
	}
	return keys
}

func TestMaxIdle(t *testing.T) {
	t.Parallel()
	const idle = imdgo.MaxIdle(3 * time.Second)
	specs := []spec{
		{"every write sets a TTL of 4/3 d", func(t *testing.T, s *fixture) {
			m := openOn[int](t, s, "n2", idle)
			ok(t, m.SetMany(ctx, map[string]int{"Update": 1, "Increment": 1}))
			time.Sleep(200 * time.Millisecond)
			stored := func(key string, err error) {
				ok(t, err)
				wantResults(t, result(key, " ", ttlOf(t, s, key)), key+" 4s")
			}
			errOf := func(_ any, err error) error { return err }
			stored("Update", errOf(m.Update(ctx, "Update", plusOne)))
			stored("Increment", errOf(m.Increment(ctx, "Increment", 1)))
			stored("Set", m.Set(ctx, "Set", 1))
			stored("SetMany", m.SetMany(ctx, map[string]int{"SetMany": 1}))
			_, _, err := m.SetIfAbsent(ctx, "SetIfAbsent", 1)
			stored("SetIfAbsent", err)
			stored("GetOrLoad", errOf(m.GetOrLoad(ctx, "GetOrLoad", loadValue(1))))
			stored("GetOrLoadMany", errOf(m.GetOrLoadMany(ctx, []string{"GetOrLoadMany"}, new(database).loadMany)))
			stored("without the option", openOn[int](t, s, "n3").Set(ctx, "without the option", 1))
		}},
		{"a read keeps the entry for at least d and at most 4/3 d", func(t *testing.T, s *fixture) {
			m := openOn[int](t, s, "n2", idle)
			ok(t, m.Set(ctx, "k", 1))
			for _, step := range []struct {
				after time.Duration // in milliseconds
				left  string
			}{{400, "3.6s"}, {200, "4s"}, {3000, "4s"}, {3900, "4s"}} {
				time.Sleep(step.after * time.Millisecond)
				wantResults(t, result(readAll(t, m, "k"), ttlOf(t, s, "k")), "1 "+step.left)
			}
			time.Sleep(4 * time.Second)
			wantResults(t, readLatest(m, "k"), "nothing")
		}},
		{"a read that cannot decode the entry renews nothing", func(t *testing.T, s *fixture) {
			ok(t, openOn[float64](t, s, "n1", idle).Set(ctx, "k", 0.5))
			time.Sleep(2 * time.Second)
			for _, node := range threeNodes {
				m := openOn[int](t, s, node, idle)
				_, err := m.GetEntry(ctx, "k")
				wantErr(t, err, imdgo.ErrMapMismatch)
				wantResults(t, result(readAll(t, m, "k")), "0")
			}
			time.Sleep(2100 * time.Millisecond)
			wantResults(t, readLatest(openOn[float64](t, s, "n1"), "k"), "nothing")
		}},
		{"a read does not shorten a TTL", func(t *testing.T, s *fixture) {
			m, plain := openOn[int](t, s, "n2", idle), openOn[int](t, s, "n1")
			ok(t, errors.Join(m.Set(ctx, "raced", 1), plain.Set(ctx, "permanent", 1, imdgo.TTL(0))))
			time.Sleep(time.Second)
			wantResults(t, result(readAll(t, m, "permanent"), ttlOf(t, s, "permanent")), "1 0s",
				result(counterSum(s, "writes_total", "expire")), "0",
				result(readAll(t, m, "raced")), "1", result(plain.Expire(ctx, "raced", time.Hour)), "true <nil>",
				result(ttlOf(t, s, "raced")), "1h0m0s")
		}},
		{"the longest duration does not overflow", func(t *testing.T, s *fixture) {
			m := openOn[int](t, s, "n1", imdgo.MaxIdle(math.MaxInt64))
			ok(t, m.Set(ctx, "k", 1))
			time.Sleep(time.Second)
			wantResults(t, result(readAll(t, m, "k")), "1")
			settle()
			wantResults(t, result(counterSum(s, "writes_total", "expire")), "0",
				result(mapInfo(s).TTL, mapInfo(s).MaxIdle == math.MaxInt64), "0s true")
		}},
	}
	forEachKind(t, "statements", func(t *testing.T, s *fixture) {
		s.start(t)
		for _, spec := range specs {
			s.name = spec.name
			spec.check(t, s)
			if t.Failed() {
				t.Fatalf("spec failed: %s", spec.name)
			}
		}
	})
}

// A burst of reads touches several times as many entries as the renewal queues hold. For some partitions,
// the reading node holds no replica.
func TestMaxIdleRenewsEveryEntryOfABurst(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, burst := range map[string]struct {
		keys, length int
		memory       int64
	}{
		"many keys":                    {testtier.Pick(40_000, 100_000), 6, 256 << 20},
		"batches exceed one operation": {1500, 1000, 16 << 20},
	} {
		forEachKind(t, name, func(t *testing.T, s *fixture) {
			s.start(t, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(burst.memory)))
			m := openOnAll(t, s, imdgo.MaxIdle(6*time.Second))[1]
			keys := storeKeys(t, m, burst.keys, burst.length)
			unused, used := keys[:100], keys[100:]
			s.Delay("n2", "n1", time.Millisecond)
			s.Delay("n2", "n3", time.Millisecond)
			time.Sleep(3 * time.Second)
			wantResults(t, result(readAll(t, m, used...)), result(len(used)))
			time.Sleep(6 * time.Second)
			if writes := counterSum(s, "writes_total", "expire"); writes > 200 {
				t.Errorf("%v operations have renewed %d entries", writes, len(used))
			}
			wantResults(t, result(readAll(t, m, used...), readAll(t, m, unused...)), result(len(used), 0))
		})
	}
}

// The entries are read only once, on a node that cannot reach a leader until its first renewal attempts
// have failed.
func TestMaxIdleRetriesARenewal(t *testing.T) {
	t.Parallel()
	forEachKind(t, "isolated", func(t *testing.T, s *fixture) {
		s.start(t, imdgotest.WithCacheOptions(imdgo.WithTimeout(time.Second), imdgo.WithReplicationFactor(3)))
		const idle = imdgo.MaxIdle(9 * time.Second)
		openOnAll(t, s, idle)
		node := s.Followers()[0].Name
		m := openOn[int](t, s, node, idle)
		keys := storeKeys(t, m, 20, 2)
		time.Sleep(3 * time.Second)
		s.Isolate(node)
		wantResults(t, result(readAll(t, m, keys...)), "20")
		time.Sleep(4 * time.Second)
		s.Heal()
		time.Sleep(7900 * time.Millisecond)
		plain := openOn[int](t, s, node)
		wantResults(t, result(readAll(t, plain, keys...)), "20")
		time.Sleep(200 * time.Millisecond) // the entry expires 12 s after the read, not after the retry
		wantResults(t, result(readAll(t, plain, keys...)), "0")
	})
}

// With two replicas, an isolated node's partitions are leaderless at first. The other partitions renew
// their entries anyway, even though the queues of the leaderless ones are full.
func TestMaxIdlePartitionWithoutALeaderDelaysNoOther(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &fixture{partitioned: true, name: "m", log: new(lockedBuffer)}
		s.start(t)
		const idle = imdgo.MaxIdle(6 * time.Second)
		openOnAll(t, s, idle)
		// Whatever the placement, one of the readers shares a partition with the isolated node.
		readers := []*imdgo.PartitionedMap[string, int]{openPartitioned[int](t, s.Leader().Cache, s.name, idle),
			openPartitioned[int](t, s.Followers()[0].Cache, s.name, idle)}
		keys := storeKeys(t, readers[0], 400, 10_000)
		time.Sleep(2 * time.Second)
		s.Isolate(s.Followers()[1].Name)
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond) // less than an election
		defer cancel()
		var all sync.WaitGroup
		var renewed, leaderless atomic.Int64
		for i, key := range keys {
			all.Go(func() {
				m := readers[i%2]
				if _, err := m.GetEntry(short, key); err != nil {
					return
				}
				time.Sleep(10 * time.Millisecond)
				if _, err := m.DeleteIfVersion(short, key, math.MaxUint64); err != nil {
					leaderless.Add(1)
				} else if left, err := m.TTL(short, key); left > 7*time.Second {
					renewed.Add(1)
				} else {
					t.Errorf("entry %d expires in %v, %v; want a renewal", i, left, err)
				}
			})
		}
		all.Wait()
		if renewed.Load() == 0 || leaderless.Load() == 0 {
			t.Errorf("%d renewed and %d leaderless entries, want some of each", renewed.Load(), leaderless.Load())
		}
	})
}

var idleSpecs = []spec{
	{"used entries survive, and unused ones expire", func(t *testing.T, s *fixture) {
		const idle = 2 * time.Second
		values := map[string]int{"unused": 1, "updated": 1, "counted": 1, "loaded": 1, "many": 1}
		for i := range 600 {
			values[fmt.Sprint(i)] = 1
		}
		ok(t, openOn[int](t, s, "n1", imdgo.MaxIdle(idle)).SetMany(ctx, values))
		for round := range 6 {
			time.Sleep(idle)
			m := openOn[int](t, s, threeNodes[round%3], imdgo.MaxIdle(idle))
			for i := range 600 {
				_, err := m.GetEntry(ctx, fmt.Sprint(i))
				ok(t, err)
			}
			wantResults(t, result(m.Update(ctx, "updated", plusOne)), result(round+2, nil),
				result(m.Increment(ctx, "counted", 1)), result(round+2, nil),
				result(m.GetOrLoad(ctx, "loaded", loadValue(2))), result(1, nil),
				result(m.GetOrLoadMany(ctx, []string{"many"}, new(database).loadMany)), "map[many:1] <nil>")
		}
		m := openOn[int](t, s, "n1") // without the option, a read does not renew
		wantResults(t, readLatest(m, "unused"), "nothing")
		time.Sleep(idle*4/3 + time.Millisecond)
		for key := range values {
			wantResults(t, readLatest(m, key), "nothing")
		}
	}},
	{"an entry costs one write per sixth of the idle time", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n2", imdgo.MaxIdle(4*time.Second))
		ok(t, m.Set(ctx, "k", 1))
		for range 45 {
			time.Sleep(100 * time.Millisecond)
			_, err := m.GetEntry(ctx, "k")
			ok(t, err)
		}
		wantResults(t, result(counterSum(s, "writes_total", "expire")), "6")
	}},
	{"a renewal does not resurrect an entry", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n2", imdgo.MaxIdle(4*time.Second))
		ok(t, m.Set(ctx, "k", 1))
		time.Sleep(2 * time.Second)
		_, err := m.GetEntry(ctx, "k")
		ok(t, errors.Join(err, m.Delete(ctx, "k")))
		settle()
		wantResults(t, readLatest(m, "k"), "nothing")
	}},
	{"a renewal does not resurrect a map", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n2", imdgo.MaxIdle(4*time.Second))
		ok(t, m.Set(ctx, "k", 1))
		time.Sleep(2 * time.Second)
		_, err := m.GetEntry(ctx, "k")
		ok(t, errors.Join(err, s.Node("n2").Cache.Cluster().Drop(ctx, s.name)))
		settle()
		for _, m := range s.Node("n1").Cache.Cluster().Maps() {
			wantResults(t, result(m.Name == s.name), "false")
		}
	}},
	{"the option excludes TTLs", func(t *testing.T, s *fixture) {
		m, c := openOn[int](t, s, "n1", imdgo.MaxIdle(time.Minute)), s.Node("n1").Cache
		ok(t, m.Set(ctx, "k", 1))
		_, expire := m.Expire(ctx, "k", time.Hour)
		_, persist := m.Persist(ctx, "k")
		_, increment := m.Increment(ctx, "k", 1, imdgo.TTL(0))
		_, both := imdgo.OpenMap[string, int](c, "other", imdgo.TTL(0), imdgo.MaxIdle(time.Minute))
		_, zero := imdgo.OpenMap[string, int](c, "other", imdgo.MaxIdle(0))
		for _, err := range []error{expire, persist, increment, both, zero, m.Set(ctx, "k", 1, imdgo.TTL(time.Hour))} {
			wantErr(t, err, imdgo.ErrInvalid)
		}
		wantResults(t, result(mapInfo(s).MaxIdle), "1m0s")
	}},
}
