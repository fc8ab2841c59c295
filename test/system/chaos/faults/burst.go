package faults

import (
	"fmt"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// In a burst, the nodes load values faster than their links can replicate them. If that is the only fault, every
// node must apply an invalidation within maxInvalidationDelay. The workloads' own writes do not fill the links.

const (
	maxInvalidationDelay = time.Second
	// overload is how many times as fast as they can be replicated the values are loaded.
	overload       = 3
	burstValueSize = 8 << 10
	// maxBacklogTime is how long a loaded value may wait for its store.
	maxBacklogTime = 15 * time.Second
	// burstProbes is the map of the keys that are invalidated during a burst.
	burstProbes = "burst probes"
)

// burstOfMisses starts a burst, and checks invalidations for some seconds. The burst then continues until it is
// repaired, so that it can coincide with another fault.
func (in *Injector) burstOfMisses() (func(), bool) {
	if in.bursts > 0 && !in.userSelected { // once per run, to leave time for other faults
		return nil, false
	}
	probes := []string{"a", "b", "c", "d", "e", "f"}
	node, ok := in.anyReady()
	if !ok || !in.setEverywhere(node, probes) {
		return nil, false
	}
	in.bursts++
	in.run.Faults.Impair(in.cluster.Names()...)
	stop := in.startMisses(overload * in.cluster.Bandwidth() / len(in.others(node)))
	for _, key := range probes {
		in.checkInvalidation(key)
	}
	return stop, true
}

// setEverywhere sets keys on a node, and reports whether all nodes have them. If so, none needs a snapshot.
func (in *Injector) setEverywhere(node string, keys []string) bool {
	succeeds := func(node string, req call.Call) bool {
		req.Map = burstProbes
		req.Keys = keys
		req.Timeout = maxHealthyLatency
		r, running := in.cluster.Do(node, &req)
		return running && r.Outcome == call.Done
	}
	if !succeeds(node, call.Call{Kind: call.SetMany}) {
		return false
	}
	for _, other := range in.others(node) {
		if !succeeds(other, call.Call{Kind: call.Read, Linearizable: true}) {
			return false
		}
	}
	return true
}

// startMisses loads new keys on some nodes at a fixed rate, whether or not the earlier calls have returned.
func (in *Injector) startMisses(bytesPerSecond int) (stop func()) {
	nodes := in.cluster.Names()
	nodes = nodes[in.rand.IntN(len(nodes)):]
	keysPerCall := 1 << in.rand.IntN(6)
	in.addLogDetail(fmt.Sprint(keysPerCall, " keys per call on ", nodes))
	interval := time.Second * time.Duration(keysPerCall*burstValueSize) / time.Duration(bytesPerSecond)
	burst := in.bursts
	started := 0
	var calls sync.WaitGroup
	stopStarting := repeat(func() {
		started++
		req := &call.Call{Kind: call.LoadMany, Map: call.Evictable, Size: burstValueSize, Timeout: time.Second}
		for i := range keysPerCall {
			req.Keys = append(req.Keys, fmt.Sprint("burst ", burst, started, i))
		}
		node := nodes[started%len(nodes)]
		calls.Go(func() { in.cluster.Do(node, req) })
		time.Sleep(interval)
	})
	return func() {
		stopStarting()
		calls.Wait()
		in.backlogEnd = time.Now().Add(maxBacklogTime)
	}
}

// AwaitBacklog waits until the values of all bursts have been stored or skipped. Until then, they fill the links.
func (in *Injector) AwaitBacklog() { time.Sleep(time.Until(in.backlogEnd)) }

// checkInvalidation invalidates a key on any node, and looks it up on all of them after maxInvalidationDelay.
func (in *Injector) checkInvalidation(key string) {
	deadline := time.Now().Add(maxInvalidationDelay)
	from := in.anyNode()
	req := &call.Call{Kind: call.Invalidate, Map: burstProbes, Keys: []string{key}, Timeout: maxInvalidationDelay}
	in.cluster.Do(from, req)
	time.Sleep(time.Until(deadline))
	req.Kind = call.GetMany
	for _, node := range in.cluster.Names() {
		if r, _ := in.cluster.Do(node, req); len(r.Values) > 0 {
			in.fail("during a burst of misses, %s served a value %v after %s had invalidated it", node,
				maxInvalidationDelay, from)
		}
	}
}
