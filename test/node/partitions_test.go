package node_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// replicaSizes returns the number of entries in each replica of each partition.
func (c *testCluster) replicaSizes() [][]int {
	c.Helper()
	sizes := make([][]int, partition.MinCount)
	for i := range c.nodes {
		n := c.node(i)
		if n == nil {
			continue
		}
		for number, q := range n.Partitions().All() {
			if q.HasReplica() {
				sizes[number] = append(sizes[number], q.State.Account().Entries)
			}
		}
	}
	return sizes
}

// wantReplicas waits until every partition has two replicas with the given number of entries.
func (c *testCluster) wantReplicas(entries int) {
	c.Helper()
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		sizes := c.replicaSizes()
		if !slices.ContainsFunc(sizes, func(h []int) bool { return !slices.Equal(h, []int{entries, entries}) }) {
			return
		}
		if time.Since(start) > 10*time.Second {
			c.Fatalf("entries per replica: %v, want two replicas with %d each", sizes, entries)
		}
	}
}

func TestPartitionsAreSpreadOverTheNodes(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3)
		for at := range p.nodes {
			p.setAll(at, fmt.Sprint(at))
		}
		p.wantReplicas(3)
	})
}

func TestPartitionsSurviveNodeFailure(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3)
		p.setAll(0, "before")
		for i := range p.nodes {
			time.Sleep(time.Second)
			p.net.Kill(host(i))
			start := time.Now()
			p.setAll((i+1)%3, fmt.Sprint(i))
			if took := time.Since(start); took > 50*time.Millisecond {
				t.Errorf("writing to all partitions took %v, want at most 50ms", took)
			}
			p.net.Revive(host(i))
			old := p.nodes[i]
			p.nodes[i] = p.start(i)
			_ = old.Close()
			p.wantReplicas(i + 2)
		}
	})
}
