package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// All nodes write far more than the memory budget to partitioned and replicated maps, while one node dies
// and is replaced by an empty one.
func TestMemoryBudgetHoldsWithPartitions(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const limit = 8 << 20
	writes := 8000
	if raceDetector {
		writes = 2500
	}
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(limit)))
		time.Sleep(time.Second)
		replicated := mapOn[[]byte](t, c, c.Nodes()[0].Name, "replicated")
		for i := range 1000 { // the replicated maps get the whole budget at first
			ok(t, replicated.Set(ctx, fmt.Sprint(i), make([]byte, 8000)))
		}
		var writing sync.WaitGroup
		var done atomic.Int32
		for i, n := range c.Nodes()[:3] {
			m := openPartitioned[[]byte](t, n.Cache, "partitioned")
			writing.Go(func() {
				defer done.Add(1)
				random := rand.New(rand.NewPCG(uint64(i), 0))
				for j := range writes {
					if err := m.Set(ctx, fmt.Sprintf("%d/%d", i, j),
						make([]byte, random.IntN(1<<random.IntN(15)))); err != nil {
						t.Error(err)
						return
					}
					if j%100 == 0 {
						time.Sleep(10 * time.Millisecond)
					}
				}
			})
		}
		for round := 0; done.Load() < 3; round++ {
			checkBudgets(t, c)
			for _, n := range c.Nodes() {
				if s := n.Cache.Stats(); s.UsedBytes > limit {
					t.Fatalf("%s uses %d bytes, want at most %d", n.Name, s.UsedBytes, limit)
				}
			}
			time.Sleep(5 * time.Millisecond)
			if round == 40 {
				last := c.Nodes()[3].Name
				c.Kill(last)
				c.Start(last)
			}
		}
		writing.Wait()
		c.WaitReady()
		checkBudgets(t, c)
		used := int64(0)
		for _, n := range c.Nodes() {
			used += n.Cache.Stats().UsedBytes
		}
		if used < limit {
			t.Errorf("four nodes use %d bytes together, and each of them may use %d", used, limit)
		}
		entries, evictions := 0, uint64(0)
		for _, p := range c.Nodes()[0].Cache.Cluster().Partitions() {
			entries += p.Entries
			if len(p.Replicas) != 2 || p.Leader == "" || p.Lost != 0 {
				t.Errorf("%+v", p)
			}
		}
		for _, n := range c.Nodes() {
			evictions += n.Cache.Stats().Evictions
		}
		if entries == 0 || evictions == 0 {
			t.Errorf("%d entries, %d evictions", entries, evictions)
		}
	})
}

func TestPartitionsWorkWhenNoEvictionMapIsFull(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20)))
		first := c.Nodes()[0].Cache
		replicated := open[int, []byte](t, first, "replicated", imdgo.NoEviction)
		for _, size := range []int{10000, 100, 0} {
			var err error
			for i := 0; err == nil; i++ {
				err = replicated.Set(ctx, i<<8+size%256, make([]byte, size))
			}
			wantErr(t, err, imdgo.ErrFull)
		}
		m := openPartitioned[int](t, first, "partitioned")
		for i := range 100 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		c.Kill(c.Nodes()[2].Name)
		for i := range 100 {
			ok(t, m.Set(ctx, fmt.Sprint(i), -i))
		}
	})
}

// With a replication factor of 2, six nodes hold 2.67 times as much as one node: 8 partitions make 16
// replicas, and no node holds more than three. The placement table takes a little of the replicated maps'
// memory.
func TestCapacityGrowsWithTheNodes(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	t.Parallel()
	held := make(map[int]int)
	for _, nodes := range []int{1, 6} {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, nodes, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20),
				imdgo.WithPartitionedMemoryPercent(100)))
			m := openPartitioned[[]byte](t, c.Nodes()[0].Cache, "m")
			for i := range 120_000 / 1000 {
				values := make(map[string][]byte)
				for j := range 1000 {
					values[fmt.Sprint(i, "/", j)] = make([]byte, 100)
				}
				ok(t, m.SetMany(ctx, values))
				time.Sleep(20 * time.Millisecond)
				checkBudgets(t, c)
			}
			var err error
			held[nodes], err = m.Len(ctx)
			ok(t, err)
		})
	}
	if ratio := float64(held[6]) / float64(held[1]); ratio < 2.6 {
		t.Errorf("six nodes hold %d entries, one node holds %d: %.2f times as many, want 2.6", held[6], held[1], ratio)
	}
	t.Logf("%v", held)
}

// The replication factor is 1. Nodes join and then leave one at a time.
func TestClosingNodeTransfersSoleReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
		ok(t, openPartitioned[int](t, c.Nodes()[0].Cache, "m").Set(ctx, "k", 1))
		for i := range 100 {
			ok(t, openPartitioned[int](t, c.Nodes()[i%3].Cache, "m").Set(ctx, fmt.Sprint(i), i))
		}
		c.WaitReady()
		for _, name := range []string{"n2", "n1"} {
			c.Stop(name)
			for i := range 100 {
				if n, err := openPartitioned[int](t, c.Node("n3").Cache, "m").Get(ctx, fmt.Sprint(i)); n != i ||
					err != nil {
					t.Errorf("after stopping %s, Get(%d) = %d, %v", name, i, n, err)
				}
			}
			c.WaitReady()
		}
	})
}

// As above, with data directories. A closing node waits until the new replica node has persisted the data.
func TestSoleReplicasMoveBetweenDisks(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(t.TempDir()),
			imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
		m := openPartitioned[int](t, c.Node("n1").Cache, "m")
		for i := range 100 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		for _, step := range []func(){func() { c.Start("n4") }, func() { c.Stop("n4") }} {
			step()
			for i := range 100 {
				if n, err := m.Get(ctx, fmt.Sprint(i)); n != i || err != nil {
					t.Fatalf("Get(%d) = %d, %v", i, n, err)
				}
			}
			c.WaitReady()
			time.Sleep(3 * time.Second) // until every node's view is current
			for _, p := range c.Node("n1").Cache.Cluster().Partitions() {
				if len(p.Replicas) != 1 || p.Lost != 0 {
					t.Errorf("%+v", p)
				}
			}
		}
	})
}

// Six nodes close at about the same time. A node without a partition may be about to receive one, so it
// must not exit before the leader knows that it is closing.
func TestNodesClosingTogetherTransferSoleReplicas(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
		m := openPartitioned[int](t, c.Node("n1").Cache, "m")
		for i := range 100 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		names := []string{"n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9"}
		for i, a := range names {
			for _, b := range names[:i] {
				c.Delay(a, b, time.Duration(rand.IntN(20))*time.Millisecond)
			}
		}
		for range 2 {
			for _, name := range names[3:] {
				c.Start(name)
			}
			c.WaitReady()
			var closing sync.WaitGroup
			for _, name := range names[3:] {
				closing.Go(func() {
					time.Sleep(time.Duration(rand.IntN(200)) * time.Millisecond)
					c.Stop(name)
				})
			}
			closing.Wait()
			c.WaitReady()
			for i := range 100 {
				if v, err := m.Get(ctx, fmt.Sprint(i)); v != i {
					t.Fatalf("Get(%d) = %d, %v", i, v, err)
				}
			}
		}
	})
}

// startCounters increments counters in a partitioned map from the nodes until stop is called. No call may
// fail.
func startCounters(t *testing.T, nodes []*imdgotest.Node, counters int) (stop func()) {
	var running sync.WaitGroup
	var stopped atomic.Bool
	for i := range counters {
		m := openPartitioned[int](t, nodes[i%len(nodes)].Cache, "m")
		running.Go(func() {
			k := casCounter{key: fmt.Sprint("counter ", i)}
			for !stopped.Load() {
				before := k.count
				if err := k.step(m); err != nil || k.count != before+1 {
					t.Errorf("call failed after %d increments: %v", k.count, err)
					return
				}
				time.Sleep(time.Duration(rand.IntN(30)) * time.Millisecond)
			}
		})
	}
	return func() { stopped.Store(true); running.Wait() }
}

// The cluster grows from three nodes to six and shrinks back, one node at a time, while the first three
// read and write. No call may fail.
func TestNodesJoinAndLeaveUnderLoad(t *testing.T) {
	longUnlessRace(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		stop := startCounters(t, c.Nodes(), 24)
		for _, name := range []string{"n4", "n5", "n6"} {
			c.Start(name)
			c.WaitReady()
		}
		held := make(map[string]int)
		time.Sleep(2 * time.Second) // until every node's view is current
		for _, p := range c.Nodes()[0].Cache.Cluster().Partitions() {
			for _, id := range p.Replicas {
				held[id]++
			}
		}
		if len(held) != 6 {
			t.Errorf("replicas are on %d nodes, want 6: %v", len(held), held)
		}
		for _, name := range []string{"n5", "n6", "n4"} {
			c.Leave(name)
			c.WaitReady()
		}
		stop()
	})
}

// The leader, which holds the only replica of some partitions, departs while the other nodes increment counters.
// No call fails, and no increment is lost.
func TestCloseAndLeaveHandOverLeadershipAndReplicas(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, depart := range map[string]func(*imdgotest.Cluster){
		"Close": func(c *imdgotest.Cluster) { c.Stop("n4") },
		"Leave": func(c *imdgotest.Cluster) { c.Leave("n4") },
	} {
		t.Run(name, func(t *testing.T) {
			forEachStorage(t, func(t *testing.T, opts ...imdgotest.Option) {
				opts = append(opts, imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
				c := imdgotest.NewCluster(t, 4, opts...)
				stop := startCounters(t, c.Nodes()[:3], 6)
				defer stop()
				observer := c.Node("n1").Cache
				departing := nodeID(c.Node("n4"))
				isHeld := func(p monitor.Partition) bool { return slices.Contains(p.Replicas, departing) }
				eventually(t, "n4 holds a replica", func() bool {
					return slices.ContainsFunc(observer.Cluster().Partitions(), isHeld)
				})
				ok(t, observer.Cluster().TransferLeadership(ctx, departing))

				depart(c)
				synctest.Wait() // for the votes in flight; no time passes
				isLeader := func(n *imdgotest.Node) bool { return n.Cache.Stats().Role == monitor.RoleLeader }
				if !slices.ContainsFunc(c.Nodes(), isLeader) {
					t.Error("the leader has stopped without a successor")
				}
				time.Sleep(maxStatsAge)
				for _, p := range observer.Cluster().Partitions() {
					if isHeld(p) || len(p.Replicas) != 1 || p.Lost != 0 {
						t.Errorf("partition was not handed over: %+v", p)
					}
				}
			})
		})
	}
}

// The leaving node holds the only replicas of some partitions after another node dies, and hands them over.
func TestPartitionsOfLeavingNodeSurviveACrash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4)
		m := openPartitioned[int](t, c.Leader().Cache, "m")
		for i := range 60 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		c.WaitReady()
		var followers []string // the two that hold a partition
		eventually(t, "a partition has no replica on the leader", func() bool {
			for _, p := range c.Leader().Cache.Cluster().Partitions() {
				if !slices.Contains(p.Replicas, nodeID(c.Leader())) {
					followers = p.Replicas
				}
			}
			return len(followers) == 2
		})
		leaving, _, _ := strings.Cut(followers[0], ":")
		dead, _, _ := strings.Cut(followers[1], ":")
		c.Kill(dead)
		c.Leave(leaving)
		for i := range 60 {
			if n, err := m.Get(ctx, fmt.Sprint(i)); n != i || err != nil {
				t.Errorf("Get(%d) = %d, %v", i, n, err)
			}
			ok(t, m.Set(ctx, fmt.Sprint(i), -i))
		}
	})
}

// Two of five nodes, which hold both replicas of some partitions, are cut off together. Those partitions
// restart empty, after which the minority must not acknowledge any write.
func TestPartitionsRestartAfterLosingAllReplicas(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5)
		maps := make(map[string]*imdgo.PartitionedMap[string, int])
		for _, n := range c.Nodes() {
			maps[n.Name] = openPartitioned[int](t, n.Cache, "m")
		}
		for i := range 200 {
			ok(t, maps["n1"].Set(ctx, fmt.Sprint(i), i))
		}
		c.WaitReady()
		time.Sleep(2 * time.Second) // until the view is current
		var minority, majority []string
		for _, id := range c.Node("n1").Cache.Cluster().Partitions()[0].Replicas {
			name, _, _ := strings.Cut(id, ":")
			minority = append(minority, name)
		}
		for _, n := range c.Nodes() {
			if !slices.Contains(minority, n.Name) {
				majority = append(majority, n.Name)
			}
		}
		c.Partition(minority, majority)
		cut := time.Now()
		acknowledged := make(map[string]time.Duration) // keys that the minority wrote, and when
		for time.Since(cut) < 4*time.Second {
			for i := range 50 {
				short, cancel := context.WithTimeout(ctx, time.Millisecond)
				key := fmt.Sprint(i)
				if maps[minority[0]].Set(short, key, -1) == nil {
					acknowledged[key] = time.Since(cut)
				}
				cancel()
			}
			time.Sleep(50 * time.Millisecond)
		}
		for key, at := range acknowledged {
			if at > 2*time.Second {
				t.Errorf("%v after the cut, the minority acknowledged a write of %s", at, key)
			}
		}
		for i := range 200 {
			ok(t, maps[majority[0]].Set(ctx, fmt.Sprint(i), 2*i))
		}
		if took := time.Since(cut); took > 6*time.Second {
			t.Errorf("partitions accepted writes again only after %v", took)
		}
		c.Heal()
		c.WaitReady()
		for i := range 200 {
			e, err := maps[minority[1]].GetEntry(ctx, fmt.Sprint(i), imdgo.Linearizable)
			if e.Value != 2*i || err != nil {
				t.Errorf("GetEntry(%d) = %d, %v", i, e.Value, err)
			}
		}
		time.Sleep(2 * time.Second)
		lost := 0
		for _, p := range c.Node(majority[1]).Cache.Cluster().Partitions() {
			lost += p.Lost
		}
		if lost == 0 || lost == 8 {
			t.Errorf("%d partitions restarted empty, want some but not all", lost)
		}
		minorityID := c.Node(minority[0]).Cache.Stats().NodeID
		named := 0
		for _, e := range eventsOf(c.Node(majority[1]).Cache, 0) {
			if e.Name == "partition_lost" && strings.Contains(e.Details["replicas"], minorityID) {
				named++
			}
		}
		if named != lost {
			t.Errorf("%d events name the replica on %s, want %d", named, minorityID, lost)
		}
	})
}

// With data directories, all nodes stop together and hold all entries when they restart. Then one node
// loses its partition files.
func TestPartitionsAreRestoredFromDisk(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		names := []string{"n1", "n2", "n3"}
		for i := range 200 {
			ok(t, openPartitioned[int](t, c.Nodes()[i%3].Cache, "m").Set(ctx, fmt.Sprint(i), i,
				imdgo.TTL(time.Duration(i%2)*time.Hour)))
		}
		c.WaitReady()
		check := func(after string) {
			t.Helper()
			c.WaitReady()
			for i := range 200 {
				if e, err := openPartitioned[int](t, c.Nodes()[i%3].Cache, "m").GetEntry(ctx, fmt.Sprint(i),
					imdgo.Linearizable); e.Value != i || err != nil {
					t.Fatalf("after %s, GetEntry(%d) = %d, %v", after, i, e.Value, err)
				}
			}
			for _, p := range c.Nodes()[0].Cache.Cluster().Partitions() {
				if p.Lost != 0 {
					t.Errorf("after %s, partition %d was lost", after, p.ID)
				}
			}
		}
		rounds := 3
		if raceDetector {
			rounds = 1
		}
		for round := range rounds {
			for _, n := range names {
				c.Kill(n)
			}
			time.Sleep(time.Second)
			for _, n := range names {
				c.Start(n)
			}
			check(fmt.Sprint("restart ", round))
		}
		for _, n := range names {
			c.Restart(n)
			check("the restart of " + n)
		}
		c.Kill("n2")
		ok(t, os.RemoveAll(filepath.Join(dir, "n2", "partitions")))
		c.Start("n2")
		check("the loss of n2's files")
	})
}

// All nodes stop, and one loses its partition files. It starts before the node that holds the other
// replicas. No partition may restart without its entries.
func TestMissingFilesLoseNothing(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		m := openPartitioned[int](t, c.Node("n1").Cache, "m")
		for i := range 40 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		c.WaitReady()
		for _, n := range threeNodes {
			c.Kill(n)
		}
		ok(t, os.RemoveAll(filepath.Join(dir, "n2", "partitions")))
		c.Start("n2")
		c.Start("n3")
		time.Sleep(3 * time.Second)
		c.Start("n1")
		c.WaitReady()
		m = openPartitioned[int](t, c.Node("n1").Cache, "m")
		for i := range 40 {
			if e, err := m.GetEntry(ctx, fmt.Sprint(i), imdgo.Linearizable); e.Value != i || err != nil {
				t.Errorf("GetEntry(%d) = %d, %v", i, e.Value, err)
			}
		}
	})
}

// A running node detects corruption in its replicas. It keeps running and restores them from the other
// nodes.
func TestCorruptReplicasAreReplaced(t *testing.T) {
	longUnlessRace(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		m := openPartitioned[int](t, c.Node("n1").Cache, "m")
		for i := range 40 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		c.WaitReady()
		logs, err := filepath.Glob(filepath.Join(dir, "n2", "partitions", "*", "raft.db"))
		ok(t, err)
		for _, path := range logs {
			corruptLogPages(t, path)
		}
		for i := range 40 {
			ok(t, m.Set(ctx, fmt.Sprint(i), 2*i))
		}
		c.WaitReady()
		for i := range 40 {
			m := openPartitioned[int](t, c.Nodes()[i%3].Cache, "m")
			if e, err := m.GetEntry(ctx, fmt.Sprint(i), imdgo.Linearizable); e.Value != 2*i || err != nil {
				t.Errorf("GetEntry(%d) = %d, %v", i, e.Value, err)
			}
		}
		for _, p := range c.Node("n2").Cache.Cluster().Partitions() {
			if p.Lost != 0 {
				t.Errorf("partition %d was lost", p.ID)
			}
		}
	})
}

// The two replica nodes of a partition cannot reach each other, but all other nodes can reach both.
func TestBrokenLinkBetweenReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4)
		m := openPartitioned[int](t, c.Node("n1").Cache, "m")
		for i := range 100 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		c.WaitReady()
		c.Cut("n3", "n4")
		time.Sleep(5 * time.Second)
		for i := range 100 {
			start := time.Now()
			ok(t, m.Set(ctx, fmt.Sprint(i), 2*i))
			if took := time.Since(start); took > 100*time.Millisecond {
				t.Errorf("write took %v five seconds after the cut", took)
			}
		}
		c.Heal()
		c.WaitReady()
		for i := range 100 {
			if e, err := m.GetEntry(ctx, fmt.Sprint(i), imdgo.Linearizable); e.Value != 2*i || err != nil {
				t.Errorf("GetEntry(%d) = %d, %v", i, e.Value, err)
			}
		}
	})
}

// GetMany returns every entry, even while replica nodes die and restart.
func TestGetManyOmitsNothingWhileNodesDie(t *testing.T) {
	longUnlessRace(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4)
		m, keys := openPartitioned[int](t, c.Node("n1").Cache, "m"), make([]string, 200)
		for i := range keys {
			keys[i] = fmt.Sprint(i)
			ok(t, m.Set(ctx, keys[i], i))
		}
		var reading sync.WaitGroup
		var stop atomic.Bool
		reading.Go(func() {
			for ; !stop.Load(); time.Sleep(time.Millisecond) {
				if found, err := m.GetMany(ctx, keys...); err != nil || len(found) != len(keys) {
					t.Errorf("GetMany returned %d of %d entries, %v", len(found), len(keys), err)
					return
				}
			}
		})
		for _, name := range []string{"n2", "n3", "n4"} {
			c.WaitReady()
			c.Kill(name)
			time.Sleep(time.Duration(rand.IntN(100)) * time.Millisecond)
			c.Start(name)
		}
		c.WaitReady()
		stop.Store(true)
		reading.Wait()
	})
}

// A node is isolated. Until the cluster notices, readers fall back to the other replica.
func TestReadersDoNotWaitForUnresponsiveReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4)
		m := openPartitioned[int](t, c.Node("n1").Cache, "m")
		for i := range 64 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		c.WaitReady()
		time.Sleep(time.Second) // until both replicas know the commit index
		c.Isolate("n2")
		var reading sync.WaitGroup
		for i := range 64 {
			reading.Go(func() {
				start := time.Now()
				v, err := m.Get(ctx, fmt.Sprint(i))
				if took := time.Since(start); v != i || err != nil || took > 700*time.Millisecond {
					t.Errorf("after %v, Get(%d) = %d, %v", took, i, v, err)
				}
			})
		}
		reading.Wait()
		c.Heal()
		c.WaitReady()
	})
}

// The replication factor is 3. One node dies, and a second dies while the first one's replicas are being
// rebuilt elsewhere.
func TestThreeReplicasSurviveTwoFailures(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5, imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(3)))
		m := openPartitioned[int](t, c.Node("n1").Cache, "m")
		for i := range 200 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		partitions := c.Node("n1").Cache.Cluster().Partitions
		for round := range 3 {
			c.WaitReady()
			first := c.Node("n2").Cache.Stats().NodeID
			c.Kill("n2")
			time.Sleep(10 * time.Millisecond)
			imdgotest.Eventually(t, time.Second, func() error {
				for _, p := range partitions() {
					if slices.Contains(p.Replicas, first) {
						return fmt.Errorf("partition %d still has a replica on n2", p.ID)
					}
				}
				return nil
			})
			time.Sleep(time.Duration(1+rand.IntN(60)) * time.Millisecond)
			c.Kill("n3")
			for i := range 200 {
				if n, err := m.Get(ctx, fmt.Sprint(i)); n != i || err != nil {
					t.Fatalf("after round %d, Get(%d) = %d, %v; partitions: %+v", round, i, n, err, partitions())
				}
			}
			c.Start("n2")
			c.Start("n3")
		}
	})
}

// Some partitions move to a joining node. Their files are written in real time, which synctest would skip.
// No entry may be missing during the move.
func TestPartitionsMoveBetweenDisks(t *testing.T) {
	testtier.Long(t)
	c := imdgotest.NewCluster(t, 3, imdgotest.WithLoopback(), imdgotest.WithDataDirs(t.TempDir()))
	m, err := imdgo.OpenPartitionedMap[string, []byte](c.Node("n1").Cache, "m")
	ok(t, err)
	for i := range 300 {
		ok(t, m.Set(t.Context(), fmt.Sprint(i), make([]byte, 32<<10)))
	}
	c.WaitReady()
	joined, err := imdgo.OpenPartitionedMap[string, []byte](c.Start("n4").Cache, "m")
	ok(t, err)
	for start := time.Now(); time.Since(start) < time.Second; time.Sleep(time.Millisecond) {
		if n, err := joined.Len(t.Context()); n != 300 || err != nil {
			t.Fatalf("%v after joining, Len = %d, %v, want 300", time.Since(start), n, err)
		}
	}
}

// Before a partition moves, its replicas are sealed: each writes a file to record that it has stopped.
// While a replica cannot write that file, the partition does not move and keeps its entries.
func TestPartitionStaysWhileItCannotBeSealed(t *testing.T) {
	longUnlessRace(t)
	t.Parallel()
	dir := t.TempDir()
	c := imdgotest.NewCluster(t, 3, imdgotest.WithLoopback(), imdgotest.WithDataDirs(dir),
		imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
	m, err := imdgo.OpenPartitionedMap[string, int](c.Node("n1").Cache, "m")
	ok(t, err)
	for i := range 200 {
		ok(t, m.Set(t.Context(), fmt.Sprint(i), i))
	}
	c.WaitReady()
	replicas, err := filepath.Glob(filepath.Join(dir, "*", "partitions", "*"))
	ok(t, err)
	if len(replicas) < 8 {
		t.Fatalf("%d directories of replicas, want one for each partition", len(replicas))
	}
	for _, r := range replicas {
		ok(t, os.Mkdir(filepath.Join(r, "stopped"), 0o700)) // blocks the file of that name
	}
	c.Start("n4")
	time.Sleep(500 * time.Millisecond) // some attempts to move a partition fail
	for _, r := range replicas {
		ok(t, os.Remove(filepath.Join(r, "stopped")))
	}
	c.WaitReady()
	if n, err := m.Len(t.Context()); n != 200 || err != nil {
		t.Errorf("%d of 200 entries are left, %v", n, err)
	}
}

// All keys of a partitioned map are written continuously while a node closes or dies and its replicas are
// rebuilt on the other nodes.
func TestPartitionWritesStallOnlyBriefly(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	interval := 2 * time.Second / time.Duration(rounds(200)) // between two writes of a key
	for _, test := range []struct {
		name   string
		stop   func(*imdgotest.Cluster, string)
		victim func(*imdgotest.Cluster) *imdgotest.Node
	}{
		{"the leader dies", (*imdgotest.Cluster).Kill, (*imdgotest.Cluster).Leader},
		{"a follower dies", (*imdgotest.Cluster).Kill, func(c *imdgotest.Cluster) *imdgotest.Node {
			return c.Followers()[0]
		}},
		{"the leader closes", (*imdgotest.Cluster).Stop, (*imdgotest.Cluster).Leader},
		{"a follower closes", (*imdgotest.Cluster).Stop, func(c *imdgotest.Cluster) *imdgotest.Node {
			return c.Followers()[0]
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				c.WaitReady()
				victim := test.victim(c).Name
				var writer *imdgotest.Node
				for _, n := range c.Nodes() {
					if n.Name != victim {
						writer = n
					}
				}
				m := openPartitioned[int](t, writer.Cache, "m")
				ok(t, m.Set(ctx, "0", 0))
				c.WaitReady()
				var writing sync.WaitGroup
				for i := range 40 {
					writing.Go(func() {
						for from := time.Now(); time.Since(from) < 2*time.Second; time.Sleep(interval) {
							start := time.Now()
							ok(t, m.Set(ctx, fmt.Sprint(i), i))
							if took := time.Since(start); took > 300*time.Millisecond {
								t.Errorf("write took %v", took)
							}
						}
					})
				}
				time.Sleep(500 * time.Millisecond)
				test.stop(c, victim)
				writing.Wait()
			})
		})
	}
}
