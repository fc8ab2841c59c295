package histories

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// In a history of cut-offs, the network separates a minority of the nodes, which holds all replicas of a partition. The
// majority must not restart that partition empty, because its map has NoEviction, and the nodes return before they are
// removed. So no acknowledged entry may be lost, with no excuse.

const (
	// A history consists of cut-offs if its random seed is firstCutOff plus a multiple of cutOffEvery; see
	// firstAutoscaled.
	firstCutOff = 320_002
	cutOffEvery = 40

	cutOffMap = call.Partitioned + " sessions"
)

func isCutOff(seed uint64) bool { return seed >= firstCutOff && (seed-firstCutOff)%cutOffEvery == 0 }

// cutOffs is the state of such a history.
type cutOffs struct {
	*service
	numKeys      int      // the number of keys that writes have used
	acknowledged []string // mu guards it
}

// planCutOffs generates a service, and a few cut-offs. All but the first can hit partitions that are still moving.
func (p *planner) planCutOffs() {
	s := &service{name: "shop", namespace: "production", firstName: 'a',
		discovery:   oneOf(p, byName, byName, byDNS, bySRV),
		durable:     p.IntN(6) == 0,
		zones:       p.IntN(2) == 0,
		maxVoters:   oneOf(p, 3, 5, 5),
		deadTimeout: oneOf(p, 15*time.Second, time.Minute, 5*time.Minute),
		options:     []imdgo.Option{imdgo.WithPartitionCount(fewPartitions)}}
	p.addHealthyService(s, oneOf(p, 5, 5, 5, 7))

	c := &cutOffs{service: s}
	for range 1 + p.IntN(3) {
		partition := p.IntN(fewPartitions)
		length := p.upTo(min(s.deadTimeout, silentReplicaWait) - maxLag)
		p.add(fmt.Sprintf("the nodes with the partition %d are cut off for %v", partition, length), func() {
			if err := c.cutOff(partition, length); err != nil {
				s.fail("%v", err)
			}
		})
		p.last().kind = "partition is cut off"
		p.last().service = s
		p.pause(oneOf(p, immediate, fast, settled))
	}
}

// cutOff cuts off the nodes that hold a partition while all nodes write, and then checks all entries. It does nothing
// unless all nodes are running.
func (c *cutOffs) cutOff(partition int, length time.Duration) error {
	if !c.runsAllSeeds() {
		return nil
	}
	if err := c.fill(); err != nil {
		return fmt.Errorf("no progress in %s: %w", c.title(), err)
	}
	holders := c.holdersOf(partition)
	c.logf("the network cuts off %s", namesOf(holders))
	c.cut(func(from, to *node) bool { return slices.Contains(holders, from) != slices.Contains(holders, to) })
	ctx, cancel := context.WithTimeout(context.Background(), length)
	defer cancel()
	var writer sync.WaitGroup
	writer.Go(func() { c.write(ctx) })
	<-ctx.Done()
	c.logf("the network heals")
	c.heal()
	writer.Wait()
	if err := c.awaitAllReady(); err != nil {
		return fmt.Errorf("no recovery of %s: %w", c.title(), err)
	}
	return c.checkEntries()
}

// fill writes the first entries, unless they exist, and waits until the partitions have all their replicas.
func (c *cutOffs) fill() error {
	if err := c.awaitAllReady(); err != nil {
		return err
	}
	for ; c.numKeys < initialEntries; c.numKeys++ {
		if r := c.set(c.seeds[0], c.numKeys); r.Outcome != call.Done {
			return fmt.Errorf("a write on %s failed: %s", c.seeds[0].name, r.Error)
		}
	}
	return c.awaitAllReady()
}

// holdersOf returns the nodes that hold a partition, as the first seed sees it.
func (c *cutOffs) holdersOf(partition int) []*node {
	replicas := c.seeds[0].process().Cluster().Partitions()[partition].Replicas
	holdsNone := func(n *node) bool { return !slices.Contains(replicas, n.nodeID()) }
	return slices.DeleteFunc(slices.Clone(c.seeds), holdsNone)
}

// write sets new keys on all nodes until ctx is done.
func (c *cutOffs) write(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for ctx.Err() == nil {
		key := c.numKeys
		c.numKeys++
		calls.Go(func() { c.set(c.seeds[key%len(c.seeds)], key) })
		time.Sleep(probeInterval / 4)
	}
}

// set writes a key on a node, and records it if the write is acknowledged.
func (c *cutOffs) set(n *node, key int) call.Result {
	req := &call.Call{Kind: call.Set, Map: cutOffMap, Keys: []string{fmt.Sprint(key)}, Timeout: maxLag}
	r := call.NewCaller(n.process()).Do(req)
	if r.Outcome == call.Done {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.acknowledged = append(c.acknowledged, req.Keys[0])
	}
	return r
}

// checkEntries returns an error if an acknowledged key is missing. No write may be running.
func (c *cutOffs) checkEntries() error {
	caller := call.NewCaller(c.seeds[0].process())
	lost := 0
	for _, key := range c.acknowledged {
		r := caller.Do(&call.Call{Kind: call.Read, Map: cutOffMap, Keys: []string{key},
			Linearizable: true, Timeout: maxResume})
		if r.Outcome == call.Absent {
			lost++
		} else if r.Outcome != call.Done {
			return fmt.Errorf("no recovery of %s: a read failed: %s", c.title(), r.Error)
		}
	}
	if lost > 0 {
		return fmt.Errorf("lost write in %s: after a cut-off, %d of %d acknowledged entries are missing", c.title(),
			lost, len(c.acknowledged))
	}
	return nil
}
