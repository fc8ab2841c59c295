package faults

import (
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

// extraNode is the name of a node that is not a seed. Faults add it to the cluster and remove it again.
const extraNode = "n9"

// restartsMap is the map of the restarts workload. The value of each of its keys only grows.
const restartsMap = "restarts"

// fault is a way to break a cluster. inject returns false if the fault is not possible right now.
type fault struct {
	name   string
	needs  Capability
	inject func(*Injector) (repair func(), ok bool)
}

// effects maps the names of some faults to their effects. The others have the effect [workload.Disruption].
var effects = map[string]workload.Effect{
	"wall clock set":    workload.NoEffect,
	"clock drifts":      workload.NoEffect,
	"clock jumps":       workload.NoEffect,
	"needless recovery": workload.NoEffect,

	"link delayed": workload.Delay,
	"reads slow":   workload.Delay,

	"node killed":   workload.Restart,
	"leader killed": workload.Restart,
	"node killed between a commit and Invalidate": workload.Restart,
	"node killed while keys are watched":          workload.Restart,
	"node stopped":                                workload.Restart,
	"leadership transferred":                      workload.Restart,
	"node left":                                   workload.Restart,
	"node joined":                                 workload.Restart,
	"release deployed":                            workload.Restart,
	"canary deployed and rolled back":             workload.Restart,

	"all memory lost":        workload.MajorityLoss,
	"all nodes but one lost": workload.MajorityLoss,
}

func (f fault) effect() workload.Effect {
	effect, isListed := effects[f.name]
	if !isListed {
		return workload.Disruption
	}
	return effect
}

var all = []fault{
	{"node cut off", Network, func(in *Injector) (func(), bool) { return in.cut([]string{in.anyNode()}) }},
	{"leader cut off", Network, func(in *Injector) (func(), bool) { return in.cut([]string{in.leader()}) }},
	{"link cut", Network, func(in *Injector) (func(), bool) {
		a, b := in.pair()
		in.cluster.CutOneWay(a, b)
		in.cluster.CutOneWay(b, a)
		return in.cluster.Heal, true
	}},
	{"one direction cut", Network, func(in *Injector) (func(), bool) {
		a, b := in.pair()
		in.cluster.CutOneWay(a, b)
		return in.cluster.Heal, true
	}},
	{"network split in half", Network, func(in *Injector) (func(), bool) {
		names := slices.Clone(in.cluster.Names())
		in.rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		return in.cut(names[:len(names)/2])
	}},
	{"link delayed", Network, func(in *Injector) (func(), bool) {
		a, b := in.pair()
		in.cluster.Delay(a, b, time.Duration(in.rand.Int64N(int64(MaxDelay))))
		return func() { in.cluster.Delay(a, b, 0) }, true
	}},
	{"packets lost", Packets, func(in *Injector) (func(), bool) {
		a, b := in.pair()
		fraction := in.rand.Float64() / 3
		in.cluster.Lose(a, b, fraction)
		in.cluster.Lose(b, a, fraction)
		return func() {
			in.cluster.Lose(a, b, 0)
			in.cluster.Lose(b, a, 0)
		}, true
	}},
	{"connections reset", Network, func(in *Injector) (func(), bool) {
		in.cluster.Reset(in.pair())
		return func() {}, true
	}},
	{"node killed", 0, func(in *Injector) (func(), bool) { return in.takeDown(in.anyNode(), in.cluster.Kill) }},
	{"leader killed", 0, func(in *Injector) (func(), bool) { return in.takeDown(in.leader(), in.killAfterCommit) }},
	{"node killed between a commit and Invalidate", Commits, func(in *Injector) (func(), bool) {
		return in.takeDown(in.anyNode(), in.killAfterCommit)
	}},
	{"all nodes killed", Durable, func(in *Injector) (func(), bool) { return in.takeDownAll(in.killAll) }},
	{"all memory lost", DataLoss, func(in *Injector) (func(), bool) {
		start := time.Now()
		repair, ok := in.takeDownAll(in.killAll)
		if ok {
			in.dataLosses = append(in.dataLosses, workload.DataLoss{From: start, To: time.Now()})
		}
		return repair, ok
	}},
	{"power cut", Disks | Durable, func(in *Injector) (func(), bool) { return in.takeDownAll(in.cluster.CutPower) }},
	{"node stopped", 0, func(in *Injector) (func(), bool) { return in.takeDown(in.anyNode(), in.stop) }},
	{"leadership transferred", 0, func(in *Injector) (func(), bool) {
		return in.takeDown(in.leader(), in.stop)
	}},
	{"node left", 0, func(in *Injector) (func(), bool) { return in.takeDown(in.anyNode(), in.leave) }},
	{"node joined", 0, func(in *Injector) (func(), bool) {
		if !in.tryMarkRecovering(extraNode) {
			return nil, false
		}
		in.cluster.Start(extraNode)
		in.extraDead = false
		return func() {}, true
	}},
	{"node joined and died", 0, (*Injector).joinAndDie},
	{"needless recovery", 0, (*Injector).recoverNeedlessly},
	{"recovery during an election", 0, (*Injector).recoverDuringElection},
	{"all nodes but one lost", DataLoss, (*Injector).recoverOne},
	{"node paused", Pauses, func(in *Injector) (func(), bool) {
		n := in.anyNode()
		if in.down[n] {
			return nil, false
		}
		in.down[n] = true
		in.cluster.Pause(n)
		return func() {
			in.cluster.Resume(n)
			in.down[n] = false
		}, true
	}},
	{"leader paused until another is elected", Pauses, func(in *Injector) (func(), bool) {
		n := in.leader()
		if in.down[n] {
			return nil, false
		}
		in.down[n] = true
		in.cluster.Pause(n)
		for start := time.Now(); in.otherLeader(n) == "" && time.Since(start) < maxElectionTime; {
			time.Sleep(time.Millisecond)
		}
		in.cluster.Resume(n)
		in.down[n] = false
		return func() {}, true
	}},
	{"wall clock set", Clocks, func(in *Injector) (func(), bool) {
		if in.restartedAll {
			return nil, false
		}
		in.skewedClocks = true
		n := in.anyNode()
		in.cluster.Skew(n, time.Duration(in.rand.IntN(49)-24)*time.Hour)
		return func() {}, true
	}},
	{"clock drifts", Clocks, func(in *Injector) (func(), bool) {
		if in.restartedAll {
			return nil, false
		}
		in.skewedClocks = true
		n := in.anyNode()
		in.cluster.Drift(n, 1+(in.rand.Float64()-0.5)/1000)
		return func() {}, true
	}},
	{"disk full", Disks | Durable, func(in *Injector) (func(), bool) {
		n := in.anyNode()
		if in.down[n] || !in.tryMarkRecovering(n) {
			return nil, false
		}
		in.down[n] = true // the full disk may stop the node; otherwise the repair kills it
		in.cluster.Fill(n)
		return func() {
			in.cluster.Free(n)
			in.cluster.Kill(n) // a node that could not write its term has stopped
			in.cluster.Start(n)
			in.down[n] = false
		}, true
	}},
	{"clock jumps", Jumps, func(in *Injector) (func(), bool) {
		if in.restartedAll {
			return nil, false
		}
		in.skewedClocks = true
		in.cluster.Jump(in.anyNode(), time.Duration(in.rand.Int64N(int64(time.Second))))
		return func() {}, true
	}},
	{"disk slow", 0, func(in *Injector) (func(), bool) { return in.slowDown("entries stored", 100*time.Millisecond) }},
	{"state machine slow", RealTime, func(in *Injector) (func(), bool) {
		defer time.Sleep(time.Duration(in.rand.Int64N(int64(2 * time.Second)))) // let the node fall far behind
		// Clients wait for their writes, so the node lags by only a few entries. Each must take long.
		return in.slowDown("entry applied", 200*time.Millisecond)
	}},
	{"one node applies slowly, another one late", Network | RealTime, func(in *Injector) (func(), bool) {
		a, b := in.pair()
		repair := in.delay(b, MaxDelay/2)
		in.cluster.SetFailpoint(Failpoint{
			Point:    "entry applied",
			Node:     a,
			Duration: time.Duration(in.rand.Int64N(int64(time.Millisecond))),
			Always:   true,
		})
		return func() {
			in.cluster.SetFailpoint(Failpoint{})
			repair()
		}, true
	}},
	{"leader's disk hangs until another is elected", Network, (*Injector).hangLeaderDisk},
	{"reads slow", 0, func(in *Injector) (func(), bool) { return in.slowDown("read confirmed", 20*time.Millisecond) }},
	{"read halted until its node installs a snapshot", Network, (*Injector).haltReadUntilSnapshot},
	{"operations sent twice", Network, func(in *Injector) (func(), bool) {
		// On a slow network, the duplicate often arrives after the original has been applied.
		n := in.anyNode()
		d := time.Duration(in.rand.Int64N(int64(MaxDelay / 2)))
		repair := in.delay(n, d)
		in.cluster.SetFailpoint(Failpoint{Point: "operations sent", Node: n, Action: Repeat, Always: true})
		return func() {
			in.cluster.SetFailpoint(Failpoint{})
			repair()
		}, true
	}},
	{"leader learns late of an election", Network, (*Injector).deposeSlowLeader},
	{"leader and one follower isolated until the others elect", Network, (*Injector).isolateLeaderWithFollower},
	{"transfer to a lagging voter", 0, (*Injector).transferToLaggingVoter},
	{"gray failure: slow responses", Partitions | Network, grayFailure((*Injector).delayResponses)},
	{"gray failure: slow disk", Partitions | Durable, grayFailure((*Injector).delayStores)},
	{"gray failure: CPU starvation", Partitions | Pauses, grayFailure((*Injector).starve)},
	{"gray failure: packets lost in one direction", Partitions | Packets, grayFailure((*Injector).loseOneWay)},
	{"node killed while keys are watched", Partitions, grayFailure((*Injector).crash)},
	{"outage of one node behind slow links", Outages | Network, (*Injector).isolateSlowNode},
	{"outage of all nodes", Outages | Network, (*Injector).isolateAll},
	{"long outage of one node", LongOutages | Network, longOutage(func(in *Injector, node string) (func(), bool) {
		return in.cut([]string{node})
	})},
	{"long outage of all nodes", LongOutages | Network, longOutage(func(in *Injector, _ string) (func(), bool) {
		for _, node := range in.cluster.Names() {
			in.cut([]string{node})
		}
		return in.cluster.Heal, true
	})},
	{"long outage after a commit", LongOutages, longOutage(func(in *Injector, node string) (func(), bool) {
		return in.takeDown(node, in.killAfterCommit)
	})},
	{"outage that watchers must notice", Watchers | Network, (*Injector).isolateWatchers},
	{"burst of misses", LimitedLinks, (*Injector).burstOfMisses},
	{"failpoint", 0, (*Injector).fireFailpoint},
	{"release deployed", Deploys | LongOutages, (*Injector).deploy},
	{"canary deployed and rolled back", Deploys | LongOutages, (*Injector).deployCanary},
}
