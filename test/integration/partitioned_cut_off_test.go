package integration

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// A cutOffCluster has five nodes and a partitioned map with entries in all partitions.
type cutOffCluster struct {
	*imdgotest.Cluster
	holders []string                           // the two nodes that hold the first partition
	m       *imdgo.PartitionedMap[string, int] // on another node
	values  map[string]int
}

// runCutOff runs test on a cutOffCluster whose map has the given option.
func runCutOff(t *testing.T, option imdgo.MapOption, test func(*testing.T, cutOffCluster), opts ...imdgo.Option) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := cutOffCluster{Cluster: imdgotest.NewCluster(t, 5, imdgotest.WithCacheOptions(opts...))}
		c.values = valuesFor(manyKeys("k", 200), 1)
		ok(t, openPartitioned[int](t, c.Leader().Cache, "m", option).SetMany(within(t, time.Minute), c.values))
		c.WaitReady()
		for _, id := range c.Leader().Cache.Cluster().Partitions()[0].Replicas {
			name, _, _ := strings.Cut(id, ":")
			c.holders = append(c.holders, name)
		}
		if len(c.holders) != 2 {
			t.Fatalf("the partition is on %v, want two nodes", c.holders)
		}
		others := slices.DeleteFunc(slices.Clone(c.Nodes()), c.isHolder)
		c.m = openPartitioned[int](t, others[0].Cache, "m", option)
		test(t, c)
	})
}

func (c cutOffCluster) isHolder(n *imdgotest.Node) bool { return slices.Contains(c.holders, n.Name) }

// writeAll writes to all partitions.
func (c cutOffCluster) writeAll(t *testing.T) error {
	return c.m.SetMany(within(t, time.Second), c.values)
}

func TestCutOffPartitionKeepsTheOnlyCopy(t *testing.T) {
	testtier.Long(t)
	runCutOff(t, imdgo.Authoritative(), func(t *testing.T, c cutOffCluster) {
		c.Partition(c.holders)
		time.Sleep(10 * time.Second)
		// If the waiting partition failed this probe, a load balancer would drop all nodes at once.
		for _, n := range c.Nodes() {
			w := httptest.NewRecorder()
			admin.Handler(n.Cache).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/readyz/writes", nil))
			if (w.Code == http.StatusOK) == c.isHolder(n) {
				t.Errorf("%v are cut off, and the probe of %s returns %d", c.holders, n.Name, w.Code)
			}
		}
		c.Heal()
		c.WaitReady()
		wantResults(t, result(c.m.Len(ctx)), "200 <nil>")
		ok(t, c.writeAll(t))
	})
}

func TestCutOffPartitionWaitsOnlyAMinute(t *testing.T) {
	testtier.Long(t)
	runCutOff(t, imdgo.NoEviction, func(t *testing.T, c cutOffCluster) {
		c.Partition(c.holders)
		time.Sleep(58 * time.Second)
		wantErr(t, c.writeAll(t), imdgo.ErrTimeout)
		time.Sleep(5 * time.Second)
		ok(t, c.writeAll(t))
	}, imdgo.WithDeadMemberTimeout(0))
}

func TestCutOffPartitionDoesNotAwaitEvictableEntries(t *testing.T) {
	testtier.Long(t)
	runCutOff(t, imdgo.S3FIFO, func(t *testing.T, c cutOffCluster) {
		c.Partition(c.holders)
		time.Sleep(5 * time.Second)
		ok(t, c.writeAll(t))
	})
}

func TestPartitionDoesNotAwaitCrashedReplicas(t *testing.T) {
	runCutOff(t, imdgo.Authoritative(), func(t *testing.T, c cutOffCluster) {
		for _, name := range c.holders {
			c.Kill(name)
		}
		time.Sleep(2 * time.Second)
		ok(t, c.writeAll(t))
	})
}

// The leader's heartbeats reach a returning replica before the log entry that has reset its partition.
func TestReturningReplicaDoesNotServeAResetPartition(t *testing.T) {
	testtier.Long(t)
	runCutOff(t, imdgo.S3FIFO, func(t *testing.T, c cutOffCluster) {
		var returning []*imdgo.PartitionedMap[string, int]
		for _, name := range c.holders {
			returning = append(returning, openPartitioned[int](t, c.Node(name).Cache, "m", imdgo.S3FIFO))
		}
		c.Partition(c.holders)
		others := slices.DeleteFunc(slices.Clone(c.Nodes()), c.isHolder)
		log := open[string, int](t, others[0].Cache, "log")
		for i := range 300 { // several round trips of log precede the reset
			ok(t, log.Set(within(t, 10*time.Second), "k", i))
		}
		time.Sleep(5 * time.Second)
		keys := manyKeys("k", 40)
		ok(t, c.m.SetMany(within(t, 10*time.Second), valuesFor(keys, 2)))
		for _, name := range c.holders {
			for _, other := range others {
				c.Delay(name, other.Name, 50*time.Millisecond)
			}
		}
		c.Heal()
		var readers sync.WaitGroup
		defer readers.Wait()
		for _, key := range keys {
			for _, m := range returning {
				readers.Go(func() {
					ctx := within(t, 10*time.Second)
					e, err := m.GetEntry(ctx, key, imdgo.Linearizable)
					for err != nil && ctx.Err() == nil { // calls fail fast until the node has a leader
						time.Sleep(20 * time.Millisecond)
						e, err = m.GetEntry(ctx, key, imdgo.Linearizable)
					}
					if err != nil || e.Value != 2 {
						t.Errorf("GetEntry(%s) = %d, %v, want 2", key, e.Value, err)
					}
				})
			}
		}
	}, imdgo.WithTimeout(80*time.Millisecond)) // shorter than a round trip
}
