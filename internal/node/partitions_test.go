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

func (p *testCluster) start(i int) *node.Node {
	p.Helper()
	network := p.net.Node(host(i))
	l, err := network.Listen(p.names[i])
	if err != nil {
		p.Fatal(err)
	}
	n, err := node.New(node.Config{
		Settings:   membership.Settings{Members: p.names, MaxVoters: 5},
		Name:       p.names[i],
		Listener:   l,
		Network:    network,
		Clock:      p.clock.Node(host(i)),
		Timeout:    10 * time.Second,
		Budget:     memory.NewBudget(64<<20, false),
		Partitions: node.PartitionsConfig{Shape: partition.Shape{ReplicationFactor: 2}, Percent: 50},
		Logger:     p.logger(i),
	})
	if err != nil {
		p.Fatal(err)
	}
	return n
}

func (p *testCluster) logger(i int) hclog.Logger {
	if !testing.Verbose() {
		return hclog.NewNullLogger()
	}
	return hclog.New(&hclog.LoggerOptions{Name: host(i), Level: hclog.Debug, Output: p.Output()})
}

// open returns the partitions as the given node sees them.
func (p *testCluster) open(at int) []*partition.Partition {
	p.Helper()
	all, err := p.nodes[at].Partitions().Open(p.Context())
	if err != nil {
		p.Fatal(err)
	}
	return all
}

// set writes key to one partition through the given node.
func (p *testCluster) set(at, number int, key string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	outcome, err := p.open(at)[number].Writes.Do(ctx, 10, func(dst []byte, timeout uint64) []byte {
		return command.AppendSet(dst, command.Set, timeout, command.Target{Name: "m"}, key, command.TTL{}, []byte("v"),
			nil)
	})
	if err == nil && outcome.Code != command.Applied {
		err = fmt.Errorf("outcome %+v", outcome)
	}
	return err
}

func (p *testCluster) setAll(at int, key string) {
	p.Helper()
	var writing sync.WaitGroup
	for number := range p.open(at) {
		writing.Go(func() {
			if err := p.set(at, number, key); err != nil {
				p.Errorf("writing to partition %d on node %d: %v", number, at+1, err)
			}
		})
	}
	writing.Wait()
}

// replicaSizes returns the number of entries in each replica of each partition.
func (p *testCluster) replicaSizes() [][]int {
	p.Helper()
	sizes := make([][]int, partition.MinCount)
	for i := range p.nodes {
		n := p.node(i)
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
func (p *testCluster) wantReplicas(entries int) {
	p.Helper()
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		sizes := p.replicaSizes()
		if !slices.ContainsFunc(sizes, func(h []int) bool { return !slices.Equal(h, []int{entries, entries}) }) {
			return
		}
		if time.Since(start) > 10*time.Second {
			p.Fatalf("entries per replica: %v, want two replicas with %d each", sizes, entries)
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
