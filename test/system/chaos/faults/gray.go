package faults

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// In a gray failure, a node is alive but too slow to be useful. If that is the only fault, every key of a
// partitioned map must become available on the other nodes within maxOutage, as after a crash.

const (
	// maxOutage is how long a key may be unavailable.
	maxOutage = 3 * time.Second
	// grayDuration is how long a gray failure lasts.
	grayDuration = 2 * maxOutage
	// probeKeys is the number of keys that are read and written to measure availability. It is large enough to
	// cover most partitions.
	probeKeys     = 24
	probeInterval = 100 * time.Millisecond
	// maxHealthyLatency is how long a call may take in a cluster that has recovered from all earlier
	// faults.
	maxHealthyLatency = 500 * time.Millisecond
)

// grayFailure returns a fault that degrades one node for grayDuration, and checks that no key is unavailable for
// more than maxOutage during that time.
func grayFailure(degrade func(in *Injector, node string) (repair func())) func(*Injector) (func(), bool) {
	return func(in *Injector) (func(), bool) {
		if in.hadGrayFailure && !in.userSelected { // once per run, to leave time for other faults
			return nil, false
		}
		node, ok := in.anyReady()
		if !ok || !in.isHealthy() || !in.tryMarkRecovering(node) { // the cluster may remove the node
			return nil, false
		}
		in.hadGrayFailure = true
		defer degrade(in, node)()
		// Excuse: a key may be unavailable for maxOutage; see docs/partitioned-maps.md#guarantees. Harness: in a real
		// run, that time counts only while the healthy nodes get CPU time.
		if o := in.longestOutage(in.others(node), grayDuration); o.length > maxOutage {
			in.fail("a key of a partitioned map was unavailable on %s for %.1f s, although only %s had a fault: %s",
				o.node, o.length.Seconds(), node, o.reason)
		}
		return func() {}, true
	}
}

// others returns the names of all nodes but one.
func (in *Injector) others(except string) []string {
	return slices.DeleteFunc(in.cluster.Names(), func(n string) bool { return n == except })
}

// randomDuration returns a random duration in [lo, hi), and adds it to the fault's log line.
func (in *Injector) randomDuration(lo, hi time.Duration) time.Duration {
	d := lo + time.Duration(in.rand.Int64N(int64(hi-lo)))
	in.addLogDetail(d.String())
	return d
}

// delay delays all traffic to and from a node.
func (in *Injector) delay(node string, d time.Duration) (repair func()) {
	for _, other := range in.others(node) {
		in.cluster.Delay(node, other, d)
	}
	return func() { in.delay(node, 0) }
}

func (in *Injector) delayResponses(node string) (repair func()) {
	return in.delay(node, in.randomDuration(MaxDelay, time.Second))
}

// delayStores simulates a slow disk, by delaying a node each time that it stores log entries.
func (in *Injector) delayStores(node string) (repair func()) {
	in.cluster.SetFailpoint(Failpoint{Point: "entries stored", Node: node,
		Duration: in.randomDuration(MaxDelay, 2*time.Second), Always: true})
	return func() { in.cluster.SetFailpoint(Failpoint{}) }
}

// starve lets a process run for only 5% of the time.
func (in *Injector) starve(node string) (repair func()) {
	pause := in.randomDuration(MaxDelay, time.Second)
	return repeat(func() {
		in.cluster.Pause(node)
		time.Sleep(pause)
		in.cluster.Resume(node)
		time.Sleep(pause / 19)
	})
}

// loseOneWay drops some or all of a node's outgoing packets, or of its incoming ones.
func (in *Injector) loseOneWay(node string) (repair func()) {
	outgoing := in.rand.IntN(2) == 0
	lose := func(fraction float64) {
		for _, other := range in.others(node) {
			if outgoing {
				in.cluster.Lose(node, other, fraction)
			} else {
				in.cluster.Lose(other, node, fraction)
			}
		}
	}
	fraction := min(1, 0.2+in.rand.Float64())
	in.addLogDetail(fmt.Sprintf("%.2f, sent: %v", fraction, outgoing))
	lose(fraction)
	return func() { lose(0) }
}

func (in *Injector) crash(node string) (repair func()) {
	in.cluster.Kill(node)
	return func() { in.cluster.Start(node) }
}

// repeat calls f in a loop until the returned function is called.
func repeat(f func()) (repair func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			f()
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// isHealthy reports whether each partition could tolerate the loss of a replica, and all nodes respond
// quickly.
func (in *Injector) isHealthy() bool {
	names := in.cluster.Names()
	isReplicated := func() bool {
		return !slices.ContainsFunc(names, func(n string) bool {
			a, _ := in.cluster.Do(n, &call.Call{Kind: call.Members, Timeout: time.Second})
			return !a.Healthy || len(a.Members) != len(names)
		})
	}
	// Check replication again after the probes, because a node's view of its peers is up to a second old.
	return isReplicated() && in.longestOutage(names, 3*maxHealthyLatency).length < maxHealthyLatency && isReplicated()
}

// outage is a period in which a node could not read or write a key.
type outage struct {
	length       time.Duration
	node, reason string
}

// longestOutage reads and writes keys on the given nodes for the given duration, and returns the longest
// outage.
func (in *Injector) longestOutage(nodes []string, length time.Duration) outage {
	var clock responsiveClock
	defer repeat(func() { clock.tick(in.cluster, nodes) })()
	deadline := time.Now().Add(length)
	all := make([]outage, probeKeys)
	var probing sync.WaitGroup
	for i := range all {
		probing.Go(func() {
			for round := i; time.Now().Before(deadline); round++ {
				req := call.Call{Kind: call.Set, Map: call.Partitioned, Keys: []string{fmt.Sprint("probe ", i)}}
				if round/len(nodes)%2 == 1 {
					req.Kind = call.Read
					req.Linearizable = true
				}
				if o := in.probe(nodes[round%len(nodes)], req, &clock, deadline); o.length > all[i].length {
					all[i] = o
				}
				time.Sleep(probeInterval)
			}
		})
	}
	probing.Wait()
	return slices.MaxFunc(all, func(a, b outage) int { return int((a.length - b.length).Milliseconds()) })
}

// probe retries a call until it succeeds or the deadline passes.
func (in *Injector) probe(node string, req call.Call, clock *responsiveClock, deadline time.Time) outage {
	o := outage{node: node, reason: req.Kind.String() + " was slow"}
	start := clock.now()
	for ; time.Now().Before(deadline); time.Sleep(probeInterval) {
		req.Timeout = time.Until(deadline)
		a, running := in.cluster.Do(node, &req)
		o.length = clock.now() - start
		if running && a.Outcome <= call.Absent {
			break
		}
		o.reason = a.Error
	}
	return o
}

// responsiveClock is a clock that advances only while the harness and the healthy nodes get CPU time. On a
// busy machine it runs slow, which relaxes the outage check instead of causing a false alarm.
type responsiveClock struct{ ticks atomic.Int64 }

const tickInterval = 50 * time.Millisecond

func (c *responsiveClock) now() time.Duration { return time.Duration(c.ticks.Load()) * tickInterval }

// tick advances the clock by tickInterval. It sleeps for that long, and then waits for each node to respond
// to a trivial call; the clock does not count that wait.
func (c *responsiveClock) tick(cluster Cluster, nodes []string) {
	time.Sleep(tickInterval)
	for _, n := range nodes {
		cluster.Do(n, &call.Call{Kind: call.Ping, Timeout: grayDuration})
	}
	c.ticks.Add(1)
}
