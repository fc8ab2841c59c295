package node_test

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
)

// testCluster is a cluster with partitions. Nodes are numbered from 0.
type testCluster struct {
	*testing.T
	net   *imdgotest.Net
	clock *imdgotest.Clock
	names []string
	dir   string // holds the data directories; empty for none

	mu    sync.Mutex   // guards nodes while they are restarted
	nodes []*node.Node // nil for a node that is down
}

func newTestCluster(t *testing.T, nodes int) *testCluster { return newTestClusterIn(t, nodes, "") }

func newTestClusterIn(t *testing.T, nodes int, dir string) *testCluster {
	p := &testCluster{T: t, net: imdgotest.NewNet(), clock: imdgotest.NewClock(), dir: dir,
		nodes: make([]*node.Node, nodes)}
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
	dataDir := ""
	if c.dir != "" {
		dataDir = filepath.Join(c.dir, host(i))
	}
	n, err := node.New(node.Config{
		Members: c.names, MaxVoters: 5,
		Name:       c.names[i],
		Listener:   l,
		Network:    network,
		Clock:      c.clock.Node(host(i)),
		Timeout:    10 * time.Second,
		Budget:     memory.NewBudget(64<<20, dataDir != ""),
		DataDir:    dataDir,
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

// node returns node i, or nil while it is down.
func (c *testCluster) node(i int) *node.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[i]
}

// restart kills a node, and starts one without data in its place.
func (c *testCluster) restart(i int, down time.Duration) {
	c.Helper()
	c.net.Kill(host(i))
	c.mu.Lock()
	old := c.nodes[i]
	c.nodes[i] = nil
	c.mu.Unlock()
	time.Sleep(down)
	c.net.Revive(host(i))
	next := c.start(i)
	c.mu.Lock()
	c.nodes[i] = next
	c.mu.Unlock()
	_ = old.Close() // fails, because the killed node cannot reach the others
}
