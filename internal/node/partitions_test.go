package node_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// testCluster is a cluster with partitions. Nodes are numbered from 0.
type testCluster struct {
	*testing.T
	net   *imdgotest.Net
	clock *imdgotest.Clock
	names []string

	mu    sync.Mutex   // guards nodes while they are restarted
	nodes []*node.Node // nil for a node that is down
}

func newTestCluster(t *testing.T, nodes int) *testCluster {
	p := &testCluster{T: t, net: imdgotest.NewNet(), clock: imdgotest.NewClock(), nodes: make([]*node.Node, nodes)}
	t.Cleanup(func() {
		for _, n := range p.nodes {
			if n != nil {
				if err := n.Close(); err != nil {
					t.Error(err)
				}
			}
		}
		if err := p.net.Close(); err != nil {
			t.Error(err)
		}
	})
	for i := range nodes {
		p.names = append(p.names, host(i)+":6701")
	}
	for i := range nodes {
		p.nodes[i] = p.start(i)
	}
	for _, n := range p.nodes {
		if err := n.Readiness.WaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	return p
}

func host(i int) string { return fmt.Sprintf("n%d", i+1) }

func (c *testCluster) start(i int) *node.Node {
	c.Helper()
	network := c.net.Node(host(i))
	l, err := network.Listen(c.names[i])
	if err != nil {
		c.Fatal(err)
	}
	n, err := node.New(node.Config{
		Settings:   membership.Settings{Members: c.names, MaxVoters: 5},
		Name:       c.names[i],
		Listener:   l,
		Network:    network,
		Clock:      c.clock.Node(host(i)),
		Timeout:    10 * time.Second,
		Budget:     memory.NewBudget(64<<20, false),
		Partitions: node.PartitionsConfig{Shape: partition.Shape{ReplicationFactor: 2}, Percent: 50},
		Logger:     c.logger(i),
	})
	if err != nil {
		c.Fatal(err)
	}
	return n
}

func (c *testCluster) logger(i int) hclog.Logger {
	if !testing.Verbose() {
		return hclog.NewNullLogger()
	}
	return hclog.New(&hclog.LoggerOptions{Name: host(i), Level: hclog.Debug, Output: c.Output()})
}

// open returns the partitions as the given node sees them.
func (c *testCluster) open(at int) []*partition.Partition {
	c.Helper()
	all, err := c.nodes[at].Partitions().Open(c.Context())
	if err != nil {
		c.Fatal(err)
	}
	return all
}

// set writes key to one partition through the given node.
func (c *testCluster) set(at, number int, key string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	outcome, err := c.open(at)[number].Writes.Do(ctx, 10, func(dst []byte, timeout uint64) []byte {
		return command.AppendSet(dst, command.Set, timeout, command.Target{Name: "m"}, key, command.TTL{}, []byte("v"),
			nil)
	})
	if err == nil && outcome.Code != command.Applied {
		err = fmt.Errorf("outcome %+v", outcome)
	}
	return err
}

func (c *testCluster) setAll(at int, key string) {
	c.Helper()
	var writing sync.WaitGroup
	for number := range c.open(at) {
		writing.Go(func() {
			if err := c.set(at, number, key); err != nil {
				c.Errorf("writing to partition %d on node %d: %v", number, at+1, err)
			}
		})
	}
	writing.Wait()
}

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
