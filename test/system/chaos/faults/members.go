package faults

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// maxRemovalTime is how long a cluster whose nodes are ready may take to remove a dead member. It includes the 2 s by
// which Cluster.Members may lag.
const maxRemovalTime = DeadTimeout + 2*time.Second

// joinAndDie starts a node that is not in the seeds, and kills it permanently. Such a node is a non-voter,
// so other faults need not wait for its removal.
func (in *Injector) joinAndDie() (func(), bool) {
	if in.recoveringNode == extraNode {
		return nil, false
	}
	in.cluster.Start(extraNode)
	time.Sleep(time.Duration(in.rand.ExpFloat64() * float64(in.meanDuration)))
	in.cluster.Kill(extraNode)
	in.extraDead = true
	return func() {}, true
}

// AwaitRemoval waits until the cluster has removed the extra node, if that is dead. All other nodes must be ready.
func (in *Injector) AwaitRemoval() {
	if !in.extraDead {
		return
	}
	// Excuse: a dead member may be listed for 2 s after WithDeadMemberTimeout, and for 30 s in all in a real run.
	// Harness: it polls the leader's Members.
	limit := maxRemovalTime
	if in.cluster.Can(RealTime) { // a busy machine can cause elections, which restart the timeout
		limit = 10 * DeadTimeout
	}
	address := in.cluster.Address(extraNode)
	for start := time.Now(); time.Since(start) < limit; time.Sleep(50 * time.Millisecond) {
		leader := in.otherLeader("")
		if a, ok := in.cluster.Do(leader, &call.Call{
			Kind:    call.Members,
			Timeout: time.Second,
		}); ok && len(a.Members) > 0 && !slices.Contains(a.Members, address) {
			return
		}
	}
	in.fail("a dead member was not removed within %v", limit)
}

// listsMinorityOfSeeds reports whether a node is running in a cluster to which most seeds do not belong.
func (in *Injector) listsMinorityOfSeeds(node string) bool {
	if in.down[node] {
		return false
	}
	a, running := in.cluster.Do(node, &call.Call{Kind: call.Members, Timeout: time.Second})
	if !running || len(a.Members) == 0 {
		return false
	}
	seeds := in.cluster.Names()
	listed := 0
	for _, seed := range seeds {
		if slices.Contains(a.Members, in.cluster.Address(seed)) {
			listed++
		}
	}
	return 2*listed < len(seeds)
}

// awaitRemovedSeeds waits until all seeds are ready, if a departure has left only a minority of them in the cluster.
// That happens when it also removes an unreachable voter. Behind the next network partition, the removed seeds would
// bootstrap a second cluster, which only histories can judge.
func (in *Injector) awaitRemovedSeeds() {
	// Excuse: no new fault starts while the removed seeds rejoin, except in histories. They could form a second
	// cluster; see docs/failures.md#split-brain.
	if !in.majorityRemoved {
		return
	}
	in.majorityRemoved = false
	isOut := func(node string) bool { return in.listsMinorityOfSeeds(node) || !in.isReady(node) }
	for start := time.Now(); time.Since(start) < maxHealingTime; time.Sleep(50 * time.Millisecond) {
		if !slices.ContainsFunc(in.cluster.Names(), isOut) {
			return
		}
	}
	in.fail("the removed seeds did not rejoin within %v", maxHealingTime)
}

// recoverNeedlessly calls Recover although a majority is reachable. The call must fail.
func (in *Injector) recoverNeedlessly() (func(), bool) {
	n, ok := in.anyReady()
	if !ok {
		return nil, false
	}
	in.mustNotRecover(n)
	return func() {}, true
}

// recoverDuringElection is like recoverNeedlessly, but kills the leader first. Without a leader, Recover must
// find out from the other voters that a majority is still reachable. The fault needs fake time, because on a
// busy machine the voters could respond too late.
func (in *Injector) recoverDuringElection() (func(), bool) {
	if in.cluster.Can(RealTime) {
		return nil, false
	}
	n, ok := in.anyReady()
	leader := in.otherLeader(n)
	if !ok || leader == "" || slices.ContainsFunc(in.others(n), func(o string) bool { return !in.isReady(o) }) {
		return nil, false
	}
	time.Sleep(time.Second) // until the links have recovered, and every node knows all voters
	repair, ok := in.takeDown(leader, in.cluster.Kill)
	in.cluster.SetFailpoint(Failpoint{Point: "vote requested", Duration: MaxDelay, Always: true})
	defer in.cluster.SetFailpoint(Failpoint{})
	time.Sleep(in.randomDuration(0, MaxDelay))
	in.mustNotRecover(n)
	return repair, ok
}

func (in *Injector) isReady(node string) bool {
	a, running := in.cluster.Do(node, &call.Call{Kind: call.Ready, Timeout: time.Second})
	return running && a.Outcome == call.Done
}

// mustNotRecover calls Recover on node n, and records a violation if it succeeds.
func (in *Injector) mustNotRecover(n string) {
	if a, ok := in.cluster.Do(n, &call.Call{
		Kind:    call.Recover,
		Timeout: 5 * time.Second,
	}); ok && a.Outcome == call.Done {
		in.fail("Recover succeeded on %s, although a majority of the voters is running", n)
	}
}

// recoverOne kills all nodes but one, and calls Recover on the survivor, which must keep all entries.
func (in *Injector) recoverOne() (func(), bool) {
	n, ok := in.anyReady()
	if !ok {
		return nil, false
	}
	for _, other := range in.cluster.Names() {
		if other != n {
			in.killAfterCommit(other)
			in.down[other] = true
		}
	}
	before := in.entries(n)
	a, _ := in.cluster.Do(n, &call.Call{Kind: call.Recover, Timeout: 10 * time.Second})
	// Excuse: the node may form a quorum by itself, and Recover needs a lost quorum; see
	// docs/operating.md#recover-from-a-lost-quorum.
	if a.Outcome != call.Done && !strings.Contains(a.Error, "which is a majority") {
		in.fail("%s could not recover: %s", n, a.Error)
	}
	after := in.entries(n)
	for key, value := range before {
		if after[key] < value {
			in.fail("%s held %d in key %s before its recovery, and %d afterwards", n, value, key, after[key])
		}
	}
	return func() {
		for _, other := range in.cluster.Names() {
			if other != n {
				in.cluster.Start(other)
				in.down[other] = false
			}
		}
	}, true
}

// anyReady returns a ready node whose cluster includes all nodes. It reports false while another fault is
// active.
//
// The cluster must include all nodes because, after a recovery, the others may have bootstrapped their own
// cluster, which later merges into the recovered one. If a fault killed a node's peers during that merge,
// the node would hold no entries to recover from.
func (in *Injector) anyReady() (node string, ok bool) {
	in.checkRecovery()
	// Excuse: bursts, slow nodes, leadership transfers and Recover are never checked during another fault, and neither
	// is a single load. Harness: it could not tell which fault caused a delay.
	if !in.noActiveFault || in.recoveringNode != "" {
		return "", false
	}
	node = in.anyNode()
	if !in.isReady(node) {
		return "", false
	}
	a, _ := in.cluster.Do(node, &call.Call{Kind: call.Members, Timeout: time.Second})
	return node, !slices.ContainsFunc(in.cluster.Names(), func(other string) bool {
		return !slices.Contains(a.Members, in.cluster.Address(other))
	})
}

// entries returns the contents of restartsMap in a node's local replica.
func (in *Injector) entries(node string) map[string]int64 {
	a, _ := in.cluster.Do(node, &call.Call{Kind: call.Snapshot, Map: restartsMap, Timeout: 10 * time.Second})
	return a.Values
}

// fail records a violation, unless there is an earlier one.
func (in *Injector) fail(format string, args ...any) {
	if in.failure == "" {
		in.failure = fmt.Sprintf(format, args...)
	}
}

// Failure returns the first violation that a fault observed, or "" if there was none.
func (in *Injector) Failure() string { return in.failure }
