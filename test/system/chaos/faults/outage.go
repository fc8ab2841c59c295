package faults

import (
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

// This file holds faults that isolate nodes for several seconds. A node without a leader eventually acts as
// a local cache, but other faults rarely last long enough for that.

// The least durations of the outages.
const (
	shortOutage   = 2 * time.Second
	watchedOutage = 20 * time.Second
)

// Outages returns the periods in which nodes could reach no other node.
func (in *Injector) Outages() []workload.Outage { return in.outages }

// isolateSlowNode delays a node's links, and then cuts them. The last responses that the node receives are
// therefore already old when they arrive. The node must not extend its read lease as if they were fresh.
func (in *Injector) isolateSlowNode() (func(), bool) {
	node, ok := in.anyReady()
	if !ok || !in.mayStartOutage() || !in.tryMarkRecovering(node) { // the cluster may remove the node
		return nil, false
	}
	defer in.delay(node, in.randomDuration(0, 4*MaxDelay))()
	time.Sleep(in.randomDuration(time.Second, 2*time.Second))
	return in.isolate(shortOutage, node)
}

// isolateAll cuts all links, so that no node has a quorum.
func (in *Injector) isolateAll() (func(), bool) {
	if _, ok := in.anyReady(); !ok || !in.mayStartOutage() {
		return nil, false
	}
	return in.isolate(shortOutage, in.cluster.Names()...)
}

// isolateWatchers cuts the links of one node, or of all, until their watchers are due several empty batches.
func (in *Injector) isolateWatchers() (func(), bool) {
	node, ok := in.anyReady()
	if !ok || !in.mayStartOutage() || !in.tryMarkRecovering(node) { // the cluster may remove the node
		return nil, false
	}
	if in.rand.IntN(2) == 0 {
		return in.isolate(watchedOutage, node)
	}
	return in.isolate(watchedOutage, in.cluster.Names()...)
}

// mayStartOutage reports whether another outage is allowed. Unless the user selected the faults, a run has at
// most one, which leaves time for other faults.
func (in *Injector) mayStartOutage() bool { return len(in.outages) == 0 || in.userSelected }

// isolate cuts all links of some nodes for the given time, and up to 3 s longer.
func (in *Injector) isolate(least time.Duration, nodes ...string) (func(), bool) {
	defer in.cluster.Heal()
	for _, node := range nodes {
		in.cut([]string{node})
	}
	start := time.Now()
	time.Sleep(in.randomDuration(least, least+3*time.Second))
	in.outages = append(in.outages, workload.Outage{Nodes: nodes, From: start, To: time.Now()})
	return func() {}, true
}

// longOutage returns a fault that outlasts the minute after which GetOrLoad must reload. That ends the faults of a run,
// so it leaves the first seconds to the others.
func longOutage(start func(in *Injector, node string) (repair func(), ok bool)) func(*Injector) (func(), bool) {
	return func(in *Injector) (func(), bool) {
		if time.Since(in.start) < 8*time.Second {
			return nil, false
		}
		node, ok := in.anyReady()
		if !ok {
			return nil, false
		}
		repair, ok := start(in, node)
		if ok {
			time.Sleep(in.randomDuration(65*time.Second, 80*time.Second))
			repair()
			in.recoveringNode = node // the cluster may have removed it
		}
		return func() {}, ok
	}
}
