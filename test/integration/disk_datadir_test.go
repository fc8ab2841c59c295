package integration

import (
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// All nodes are closed or killed and then restarted. All entries survive, and their TTLs keep counting
// down.
func TestEntriesSurviveFullRestart(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	stops := map[string]func(c *imdgotest.Cluster, name string){
		"closed": (*imdgotest.Cluster).Stop,
		"killed": (*imdgotest.Cluster).Kill,
	}
	for how, stop := range stops {
		t.Run(how, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				c := durableCluster(t, dir)
				m := mapOn[int](t, c, "n1", "m")
				for i := range 20 {
					ttl := imdgo.TTL([]time.Duration{0, 10 * time.Minute, time.Hour}[i%3])
					ok(t, m.Set(t.Context(), fmt.Sprint(i), i, ttl))
				}
				ids := nodeIDs(c)
				for range 2 {
					for _, name := range threeNodes {
						stop(c, name)
					}
					c.Advance(20 * time.Minute)
					for _, name := range threeNodes {
						c.Start(name)
					}
					c.WaitReady()
				}
				if now := nodeIDs(c); now != ids {
					t.Errorf("NodeIDs changed from %s to %s after the restart", ids, now)
				}
				for _, name := range threeNodes {
					checkAfter40Minutes(t, mapOn[int](t, c, name, "m"))
				}
				for i, name := range threeNodes {
					m := mapOn[int](t, c, name, "m")
					for j := range 5 {
						ok(t, m.Set(t.Context(), fmt.Sprint("new", i, j), j))
						if v, ok := m.Get(fmt.Sprint("new", i, j)); !ok || v != j {
							t.Errorf("a new write on %s is %d, %v, want %d", name, v, ok, j)
						}
					}
				}
			})
		})
	}
}

func nodeIDs(c *imdgotest.Cluster) (ids string) {
	for _, name := range threeNodes {
		ids += " " + c.Node(name).Cache.Stats().NodeID
	}
	return ids
}

// checkAfter40Minutes checks the entries of TestEntriesSurviveFullRestart after 40 minutes.
func checkAfter40Minutes(t *testing.T, m *imdgo.Map[string, int]) {
	t.Helper()
	for i := range 20 {
		key := fmt.Sprint(i)
		imdgotest.Eventually(t, 5*time.Second, func() error {
			v, ok := m.Get(key)
			left, _ := m.TTL(key)
			switch i % 3 {
			case 0:
				if !ok || v != i || left != 0 {
					return fmt.Errorf("%s is %d, %v, with a TTL of %v", key, v, ok, left)
				}
			case 1:
				if ok {
					return fmt.Errorf("%s still exists 30 minutes after its expiry", key)
				}
			case 2:
				if !ok || left < 18*time.Minute || left > 20*time.Minute {
					return fmt.Errorf("%s is %d, %v, with a TTL of %v", key, v, ok, left)
				}
			}
			return nil
		})
	}
}

func TestSnapshotsSurviveFullRestart(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, dir, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20)))
		value := strings.Repeat("x", 10_000)
		for round := range 2 {
			m := mapOn[string](t, c, "n2", "m")
			for i := range 100 {
				values := map[string]string{}
				for j := range 10 {
					values[fmt.Sprint(i%30, "-", j)] = fmt.Sprint(round, i, value)
				}
				ok(t, m.SetMany(t.Context(), values))
			}
			for _, name := range threeNodes {
				imdgotest.Eventually(t, 10*time.Second, func() error {
					if found, _ := filepath.Glob(filepath.Join(dir, name, "snapshots", "*-*-*",
						"state.bin")); len(found) == 0 {
						return fmt.Errorf("%s has written no snapshot", name)
					}
					return nil
				})
			}
			ok(t, c.Converged(t.Context()))
			for _, name := range threeNodes {
				c.Kill(name)
			}
			for _, name := range threeNodes {
				c.Start(name)
			}
			c.WaitReady()
			for _, name := range threeNodes {
				m := mapOn[string](t, c, name, "m")
				if n := m.Len(); n != 300 {
					t.Errorf("%s has %d entries, want 300", name, n)
				}
				for i := 70; i < 100; i++ {
					if v, _ := m.Get(fmt.Sprint(i%30, "-", 3)); v != fmt.Sprint(round, i, value) {
						t.Errorf("%s has a stale value, %.4s", name, v)
					}
				}
			}
		}
	})
}

// One node is killed and restarted while the others write. The first time, it catches up from the log. The
// second time, the log has been compacted, so it needs a snapshot.
func TestKilledNodeWithDataDirectoryCatchesUp(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, dir, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(5<<20)))
		for round, amount := range []int{10, 600} {
			id := c.Node("n3").Cache.Stats().NodeID
			c.Kill("n3")
			m := mapOn[[]byte](t, c, c.Leader().Name, "m")
			for i := range amount {
				ok(t, m.Set(t.Context(), fmt.Sprint(round, i%50), make([]byte, 10_000), imdgo.TTL(time.Hour)))
			}
			c.Start("n3")
			c.WaitReady()
			if now := c.Node("n3").Cache.Stats().NodeID; now != id {
				t.Errorf("NodeID changed from %s to %s after the restart", id, now)
			}
			ok(t, c.Converged(t.Context()))
			imdgotest.Eventually(t, 5*time.Second, func() error {
				if _, ok := mapOn[[]byte](t, c, "n3", "m").Get(fmt.Sprint(round, 3)); !ok {
					return fmt.Errorf("n3 does not return an entry with a TTL of an hour")
				}
				return nil
			})
		}
	})
}

// After Close, a node restarts as the same member. After Leave, or without its data directory, it starts as
// a new member, because it must not vote again under its old identity.
func TestDataDirectoryKeepsTheNodeID(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for how, test := range map[string]struct {
		end  func(t *testing.T, c *imdgotest.Cluster, dir string)
		same bool
	}{
		"closed": {func(_ *testing.T, c *imdgotest.Cluster, _ string) { c.Stop("n2") }, true},
		"left": {func(t *testing.T, c *imdgotest.Cluster, dir string) {
			c.Leave("n2")
			if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
				t.Errorf("files remain after Leave: %v, error %v", left, err)
			}
		}, false},
		"lost": {func(t *testing.T, c *imdgotest.Cluster, dir string) {
			c.Stop("n2")
			ok(t, os.RemoveAll(dir))
		}, false},
	} {
		t.Run(how, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				c := durableCluster(t, dir)
				ok(t, c.Node("n1").Cache.Set("a", 1))
				old := c.Node("n2").Cache.Stats().NodeID
				test.end(t, c, filepath.Join(dir, "n2"))
				c.Start("n2")
				c.WaitReady()
				if now := c.Node("n2").Cache.Stats().NodeID; (now == old) != test.same {
					t.Errorf("the NodeID was %s, and is %s after the restart", old, now)
				}
			})
		})
	}
}

// The newest timestamp on disk is ten hours old, but writes right after the restart must still be applied.
func TestWriteRightAfterARestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, dir)
		for i := range 3 {
			ok(t, c.Node("n1").Cache.Set(fmt.Sprint("a", i), 1, imdgo.TTL(time.Hour)))
		}
		for _, name := range threeNodes {
			c.Kill(name)
		}
		c.Advance(10 * time.Hour)
		for _, name := range threeNodes {
			c.Start(name)
		}
		for _, name := range threeNodes {
			if err := c.Node(name).Cache.Set(name, 2); err != nil {
				t.Error(err)
			}
			if _, ok := c.Node(name).Cache.Get("a0"); ok {
				t.Errorf("%s returns an entry that expired nine hours ago", name)
			}
		}
	})
}

// BenchmarkSetDurable writes on the leader of three nodes in this process, in memory and with data
// directories.
func BenchmarkSetDurable(b *testing.B) {
	for _, where := range []string{"memory", "disk"} {
		for _, callers := range []int{1, 64} {
			b.Run(fmt.Sprint(where, "/", callers), func(b *testing.B) {
				opts := []imdgotest.Option{imdgotest.WithLoopback()}
				if where == "disk" {
					opts = append(opts, imdgotest.WithDataDirs(b.TempDir()))
				}
				c := imdgotest.NewCluster(b, 3, opts...)
				leader := c.Leader().Cache
				b.SetParallelism(max(1, callers/runtime.GOMAXPROCS(0)))
				if callers == 1 {
					for b.Loop() {
						if err := leader.Set("a", "a value of a hundred bytes or thereabouts"); err != nil {
							b.Fatal(err)
						}
					}
					return
				}
				b.RunParallel(func(pb *testing.PB) {
					for pb.Next() {
						if err := leader.Set("a", "a value of a hundred bytes or thereabouts"); err != nil {
							b.Error(err)
						}
					}
				})
			})
		}
	}
}

// Two of three nodes restart with wrong wall clocks. The third node preserves the cluster time.
func TestRunningNodeKeepsTheClusterTime(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, dir)
		for round := range 4 {
			key := fmt.Sprint(round)
			left := countdown(c, time.Hour)
			ok(t, c.Node("n1").Cache.Set(key, 1, imdgo.TTL(time.Hour)))
			ok(t, c.Converged(t.Context()))
			c.Kill("n1")
			c.Kill("n2")
			c.Skew("n1", time.Duration(round+1)*10*time.Hour)
			c.Skew("n2", time.Duration(round+1)*10*time.Hour)
			c.Advance(10 * time.Minute)
			c.Start("n1")
			c.Start("n2")
			c.WaitReady()
			wantTTL(t, key, left(), c.Nodes()...)
		}
	})
}

// If no wall clock is correct, cluster time does not advance while all nodes are stopped.
func TestWallClocksSetBackDuringARestartExpireNothing(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, dir)
		ok(t, c.Node("n1").Cache.Set("a", 1, imdgo.TTL(time.Hour)))
		for _, name := range threeNodes {
			c.Stop(name)
			c.Skew(name, -10*time.Hour)
		}
		for _, name := range threeNodes {
			c.Start(name)
		}
		c.WaitReady()
		wantTTL(t, "a", time.Hour, c.Nodes()...)
	})
}

// After a restart, an isolated node knows neither the cluster time nor which entries have been deleted, so all reads
// miss until it has caught up.
func TestIsolatedNodeAfterRestartReturnsNoEntry(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, dir, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(5<<20)))
		m := mapOn[[]byte](t, c, "n1", "m")
		for i := range 400 {
			ttl := imdgo.TTL([]time.Duration{0, time.Hour}[i%2])
			ok(t, m.Set(t.Context(), fmt.Sprint(i%10), make([]byte, 10_000), ttl))
		}
		imdgotest.Eventually(t, 5*time.Second, func() error {
			if len(snapshotsIn(t, filepath.Join(dir, "n3"))) == 0 {
				return fmt.Errorf("n3 has written no snapshot")
			}
			return nil
		})
		c.Kill("n3")
		c.Isolate("n3")
		c.Start("n3")
		m = mapOn[[]byte](t, c, "n3", "m")
		time.Sleep(5 * time.Second)              // long enough for the node to become a candidate
		for _, key := range []string{"2", "3"} { // without and with a TTL
			_, found := m.Get(key)
			_, hasTTL := m.TTL(key)
			_, err := m.GetEntry(ctx, key)
			if found || hasTTL || err == nil {
				t.Errorf("key %s: Get finds it: %v, TTL: %v, GetEntry: %v; want misses", key, found, hasTTL, err)
			}
		}
		wantResults(t, result(m.Len(), len(maps.Collect(m.All())), len(m.GetMany("2", "3"))), result(0, 0, 0))
		for _, err := range m.Snapshot(ctx) {
			wantErr(t, err, imdgo.ErrAborted)
		}
		if c.Node("n3").Cache.Readable() == nil {
			t.Error("the node claims to be readable")
		}
		c.Heal()
		c.WaitReady()
		wantResults(t, result(m.Len(), len(m.GetMany("2", "3"))), result(10, 2))
	})
}

// A node is mistakenly restarted without its data directory. It joins, and every node reports the mismatch,
// once in the log and as a problem.
func TestMemberWithoutDataDirectoryIsReported(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
		var logs [3]lockedBuffer
		start := func(i int, opts ...imdgo.Option) {
			handler := slog.NewTextHandler(&logs[i], &slog.HandlerOptions{Level: slog.LevelWarn})
			c.Start(threeNodes[i], append(opts, imdgo.WithLogger(slog.New(handler)))...)
		}
		durable := func(i int) imdgo.Option { return imdgo.WithDataDir(filepath.Join(dir, threeNodes[i])) }
		wantReported := func(ids ...string) {
			t.Helper()
			imdgotest.Eventually(t, 10*time.Second, func() error {
				for _, n := range c.Nodes() {
					var got []string
					for _, p := range problemsNamed(n.Cache, "data_dir_mismatch") {
						got = append(got, p.NodeID)
					}
					if !slices.Equal(got, ids) {
						return fmt.Errorf("%s reports %q as nodes without a data directory, want %q", n.Name, got, ids)
					}
				}
				return nil
			})
		}
		for i := range threeNodes {
			start(i, durable(i))
		}
		c.WaitReady()
		c.Stop("n3")
		start(2)
		c.WaitReady()
		wantReported(c.Node("n3").Cache.Stats().NodeID)
		time.Sleep(time.Minute)
		for i := range logs {
			if n := logs[i].count("have no data directory"); n != 1 {
				t.Errorf("%s has logged %d warnings, want one:\n%s", threeNodes[i], n, &logs[i])
			}
		}
		c.Stop("n3")
		start(2, durable(2))
		c.WaitReady()
		wantReported()
	})
}
