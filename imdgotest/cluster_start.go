package imdgotest

import (
	"context"
	"fmt"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

// NewCluster starts a cluster of n nodes and waits until all of them are ready. The cluster is
// stopped when the test finishes.
func NewCluster(t testing.TB, n int, opts ...Option) *Cluster {
	t.Helper()
	c := &Cluster{t: t, clock: NewClock(), logs: newRecorder(), nodes: map[string]*Node{}}
	for _, o := range opts {
		o(&c.settings)
	}
	c.network = NewNet()
	if c.settings.loopback {
		network, err := NewLoopback()
		if err != nil {
			t.Fatal(err)
		}
		c.network = network
	}
	var names []string
	for i := range n {
		names = append(names, fmt.Sprintf("n%d", i+1))
		c.members = append(c.members, address(names[i]))
	}
	t.Cleanup(c.cleanup)
	if !c.settings.manualStart {
		for _, name := range names {
			c.Start(name)
		}
		c.WaitReady()
	}
	return c
}

// Start starts the named node and returns without waiting for it to become ready. The options are
// applied after those of [WithCacheOptions]. Start fails the test if the node is already running or
// [imdgo.New] returns an error.
//
// A node that was stopped or killed restarts like a new process at the same address: it loses its
// in-memory state but keeps its data directory.
func (c *Cluster) Start(name string, opts ...imdgo.Option) *Node {
	c.t.Helper()
	if old, ok := c.find(name); ok && !c.isStopped(old) {
		c.t.Fatalf("starting %s: node is already running", name)
	}
	c.network.Revive(name)
	all := append([]imdgo.Option{
		imdgo.WithMembers(c.members...),
		imdgo.WithBindAddr(address(name)),
		imdgo.WithNetwork(c.network.Node(name)),
		imdgo.WithClock(c.clock.Node(name)),
		imdgo.WithLogger(c.logs.logger(name)),
	}, c.settings.cacheOptions...)
	if c.settings.dataDir != "" {
		c.killed.Wait() // a killed node may still hold the directory lock
		all = append(all, imdgo.WithDataDir(filepath.Join(c.settings.dataDir, name)))
	}
	cache, err := imdgo.New(append(all, opts...)...)
	if err != nil {
		c.t.Fatalf("starting %s: %v", name, err)
	}
	n := &Node{Name: name, Cache: cache}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[name] = n
	return n
}

// cleanup checks convergence and shuts the cluster down when the test finishes.
func (c *Cluster) cleanup() {
	c.Heal()
	c.stopClosed()
	if !c.t.Failed() {
		c.checkReplicas()
	}
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		c.closeAll()
		if err := c.network.Close(); err != nil {
			c.t.Errorf("closing the network: %v", err)
		}
	}()
	select {
	case <-closed:
	case <-time.After(2 * maxWait):
		c.t.Errorf("cluster did not close within %v; goroutines:\n%s", 2*maxWait, stacks())
	}
	if c.t.Failed() {
		c.logs.dump(c.t)
	}
}

func (c *Cluster) checkReplicas() {
	ctx, cancel := context.WithTimeout(context.Background(), maxWait)
	defer cancel()
	if err := c.Converged(ctx); err != nil {
		c.t.Errorf("cluster did not converge within %v after the test: %v", maxWait, err)
	}
}

func (c *Cluster) closeAll() {
	var closing sync.WaitGroup
	for _, n := range c.Nodes() {
		closing.Go(func() { c.closeNode(n) })
	}
	closing.Wait()
	c.killed.Wait()
}

func stacks() []byte {
	buffer := make([]byte, 1<<20)
	return buffer[:runtime.Stack(buffer, true)]
}

// Restart kills the named node if it is running, and then starts it again with [Cluster.Start].
// Options that were passed to an earlier Start do not apply.
func (c *Cluster) Restart(name string) *Node {
	c.t.Helper()
	if !c.isStopped(c.Node(name)) {
		c.Kill(name)
	}
	return c.Start(name)
}
