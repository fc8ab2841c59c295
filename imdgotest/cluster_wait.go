package imdgotest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

// WaitReady waits until all running nodes are ready, see imdgo.Cache.WaitReady. After 30 s it ends
// the test.
func (c *Cluster) WaitReady() {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), maxWait)
	defer cancel()
	nodes := c.Nodes()
	errs := make([]error, len(nodes))
	var waiting sync.WaitGroup
	for i, n := range nodes {
		waiting.Go(func() {
			if err := n.Cache.WaitReady(ctx); err != nil {
				errs[i] = fmt.Errorf("%s: %w", n.Name, err)
			}
		})
	}
	waiting.Wait()
	if err := errors.Join(errs...); err != nil {
		c.t.Fatal(err)
	}
}

// Leader returns the leader. If there is none, Leader waits for an election. After 30 s it ends the
// test. A new leader has applied everything that its predecessors have acknowledged.
//
// More than half of the running nodes, the leader included, must follow the leader over links that
// are not cut. So Leader never returns an isolated node that still believes it leads.
func (c *Cluster) Leader() *Node {
	c.t.Helper()
	leader, _ := c.waitLeader()
	return leader
}

// Followers returns the voting nodes that follow the leader. It waits for a leader as
// [Cluster.Leader] does.
func (c *Cluster) Followers() []*Node {
	c.t.Helper()
	_, followers := c.waitLeader()
	return followers
}

func (c *Cluster) waitLeader() (leader *Node, followers []*Node) {
	c.t.Helper()
	limit := time.Second // short, because the leader may change; it grows, because the links may be slow
	Eventually(c.t, maxWait, func() (err error) {
		if leader, followers, err = c.findLeader(); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		limit = min(2*limit, maxWait/6)
		return leader.Cache.WaitReady(ctx)
	})
	return leader, followers
}

func (c *Cluster) findLeader() (leader *Node, followers []*Node, err error) {
	nodes := c.Nodes()
	stats := make([]imdgo.Stats, len(nodes))
	for i, n := range nodes {
		stats[i] = n.Cache.Stats()
	}
	for i, n := range nodes {
		if stats[i].Role != monitor.RoleLeader {
			continue
		}
		following := 0
		followers = nil
		for j, other := range nodes {
			if stats[j].Leader != stats[i].NodeID || stats[j].Term != stats[i].Term || c.isCut(n, other) {
				continue
			}
			following++
			if stats[j].Role == monitor.RoleFollower {
				followers = append(followers, other)
			}
		}
		if 2*following > len(nodes) {
			return n, followers, nil
		}
	}
	return nil, nil, fmt.Errorf("no leader: %s", describe(nodes, stats))
}

func describe(nodes []*Node, stats []imdgo.Stats) string {
	var all string
	for i, n := range nodes {
		all += fmt.Sprintf("\n  %s is %s %s in term %d, leader %q, applied %d",
			n.Name, stats[i].Role, stats[i].NodeID, stats[i].Term, stats[i].Leader, stats[i].AppliedIndex)
	}
	return all
}

// isCut reports whether a cut separates two nodes in either direction.
func (c *Cluster) isCut(a, b *Node) bool {
	there := edge{a.Name, b.Name}
	cut, _ := c.network.topology.isCut(there, there.reverse())
	return cut
}

// Converged waits until all running nodes have applied the same log index and have the same state
// hash, see imdgo.Cache.StateHash. If ctx ends first, the error lists the nodes with their indexes
// and hashes. Call Converged while no goroutine writes.
func (c *Cluster) Converged(ctx context.Context) error { return poll(ctx, c.compareReplicas) }

func (c *Cluster) compareReplicas() error {
	var all string
	same := true
	var firstIndex, firstHash uint64
	nodes := c.Nodes()
	stats := make([]imdgo.Stats, len(nodes))
	for i, n := range nodes {
		index, hash := n.Cache.StateHash()
		if i == 0 {
			firstIndex, firstHash = index, hash
		}
		same = same && index == firstIndex && hash == firstHash
		all += fmt.Sprintf("\n  %s at index %d: %016x", n.Name, index, hash)
		stats[i] = n.Cache.Stats()
	}
	if !same {
		return fmt.Errorf("the replicas differ:%s%s", all, describe(nodes, stats))
	}
	return nil
}
