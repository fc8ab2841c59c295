package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

// maxElectionTime is how long an election may take.
const maxElectionTime = 5 * time.Second

// maxHealingTime is how long a cluster may take to heal after a disruption.
const maxHealingTime = time.Minute

// MaxDelay is the maximum delay of a link in each direction.
const MaxDelay = workload.MaxDelay

// Injector injects random faults into a cluster. It is not safe for concurrent use.
type Injector struct {
	cluster      *loggedCluster
	run          *workload.Run
	rand         *rand.Rand
	meanDuration time.Duration // the mean duration of a fault
	start        time.Time
	// faults lists the faults enabled in this run. Each run enables a random subset, so that combinations
	// that would be rare among all faults occur often (Groce et al., Swarm Testing, 2012).
	faults     []fault
	available  []fault        // all faults that the cluster and the workloads allow
	logDetails []string       // the current fault's nodes and parameters, for the log
	counts     map[string]int // number of injected faults, by name
	log        []string

	down map[string]bool // the nodes that a fault has stopped or paused
	// A cluster that restarts after all nodes were down relies on their wall clocks to tell how much time
	// has passed and which entry versions are unused. A run therefore either restarts all nodes or skews
	// clocks, but not both.
	restartedAll, skewedClocks bool // whether this run has done so
	// recoveringNode is the node that has lost its state and not yet caught up, or is joining or leaving. If a
	// second node lost its state during that time, the cluster could lose acknowledged writes.
	recoveringNode     string
	dataLosses         []workload.DataLoss
	outages            []workload.Outage
	activeEffect       workload.Effect // the worst effect of the active faults
	lastDisruption     time.Time       // when the last disruption was repaired
	extraDead          bool            // extraNode was killed permanently, and may still be a member
	majorityRemoved    bool            // see awaitRemovedSeeds
	noActiveFault      bool            // no other fault is active
	hadGrayFailure     bool            // a gray failure has occurred in this run
	bursts             int             // the number of bursts of misses in this run
	backlogEnd         time.Time       // see AwaitBacklog
	hadLaggingTransfer bool            // transferToLaggingVoter has run
	release            int             // the release that the nodes run between deploys
	userSelected       bool            // the user selected the faults; see Only
	failure            string          // the first violation that a fault observed; empty if none
}

// New returns an Injector whose faults last for meanDuration on average. extra holds the capabilities that
// the workloads add to those of the cluster.
func New(c Cluster, run *workload.Run, r *rand.Rand, meanDuration time.Duration, extra Capability) *Injector {
	in := &Injector{
		cluster:      &loggedCluster{Cluster: c, log: run.Faults},
		run:          run,
		rand:         r,
		meanDuration: meanDuration,
		start:        time.Now(),
		counts:       map[string]int{},
		down:         map[string]bool{},
	}
	var available []fault
	for _, f := range all {
		isTooEarly := f.needs&Deploys != 0 && run.Seed < firstDeploy
		if c.Can(f.needs&^extra) && !isTooEarly {
			available = append(available, f)
		}
	}
	r.Shuffle(len(available), func(i, j int) { available[i], available[j] = available[j], available[i] })
	in.available = available
	in.faults = available[:1+r.IntN(len(available))]
	return in
}

// Only enables the faults whose names contain text, instead of a random subset. If there are none, no
// faults are injected.
func (in *Injector) Only(text string) {
	in.userSelected = true
	in.faults = slices.DeleteFunc(in.available, func(f fault) bool { return !strings.Contains(f.name, text) })
}

// Log returns a line for each fault, with the nodes that were picked for it.
func (in *Injector) Log() []string { return in.log }

// DataLosses returns the periods in which the cluster lost all entries.
func (in *Injector) DataLosses() []workload.DataLoss { return in.dataLosses }

func (in *Injector) logFault(name string, at time.Time) {
	in.log = append(in.log, fmt.Sprintf("%9.6f s  %s %s", at.Sub(in.run.Start).Seconds(), name,
		strings.Join(in.logDetails, " ")))
}

// Run injects faults, one or two at a time, until ctx is done, and returns their counts by name. On return,
// all nodes are running and the network is healed.
func (in *Injector) Run(ctx context.Context) map[string]int {
	for ctx.Err() == nil && len(in.faults) > 0 {
		var repairs []func()
		since := time.Now()
		in.activeEffect = workload.NoEffect
		for range 1 + in.rand.IntN(2) {
			f := in.faults[in.rand.IntN(len(in.faults))]
			in.logDetails = nil
			start := time.Now()
			in.noActiveFault = len(repairs) == 0
			failpoints := in.cluster.failpoints
			repair, ok := f.inject(in)
			if ok || in.cluster.failpoints > failpoints { // even an attempt that fails may have halted a node
				in.activeEffect = max(in.activeEffect, f.effect())
			}
			if ok {
				repairs = append(repairs, repair)
				if f.name != "failpoint" { // fireFailpoint counts its own faults
					in.count(f.name, start)
				}
			}
		}
		in.sleep(ctx, in.meanDuration)
		for _, repair := range repairs {
			repair()
		}
		in.logDetails = nil
		in.logFault("repaired", time.Now())
		if in.activeEffect >= workload.Disruption {
			in.lastDisruption = time.Now()
		}
		in.removeExtraNode()
		in.run.Faults.Repair()
		in.run.Faults.Record(in.activeEffect, since)
		in.awaitRemovedSeeds()
		in.sleep(ctx, in.meanDuration/2)
	}
	for _, a := range in.cluster.Names() {
		in.cluster.Skew(a, 0)
		in.cluster.Drift(a, 1)
	}
	return in.counts
}

// sleep waits for a random time with mean d. Most waits are short, and some outlast an election.
func (in *Injector) sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(min(time.Duration(in.rand.ExpFloat64()*in.rand.ExpFloat64()*float64(d)), 20*d)):
	case <-ctx.Done():
	}
}

// count counts and logs an injected fault.
func (in *Injector) count(name string, at time.Time) {
	in.counts[name]++
	in.logFault(name, at)
}

// addLogDetail adds a node name or a parameter to the current fault's log line, and returns it.
func (in *Injector) addLogDetail(node string) string {
	in.logDetails = append(in.logDetails, node)
	return node
}

func (in *Injector) anyNode() string {
	names := in.cluster.Names()
	return in.addLogDetail(names[in.rand.IntN(len(names))])
}

// pair returns two different random nodes.
func (in *Injector) pair() (a, b string) {
	names := in.cluster.Names()
	i := in.rand.IntN(len(names))
	return in.addLogDetail(names[i]), in.addLogDetail(names[(i+1+in.rand.IntN(len(names)-1))%len(names)])
}

// leader returns the leader, or any node if there is none.
func (in *Injector) leader() string {
	if n := in.otherLeader(""); n != "" {
		return in.addLogDetail(n)
	}
	return in.anyNode()
}

// otherLeader returns a leader other than the given node, or "" if there is none.
func (in *Injector) otherLeader(except string) string {
	for _, n := range in.cluster.Names() {
		if in.down[n] || n == except {
			continue
		}
		if a, ok := in.cluster.Do(n, &call.Call{Kind: call.Inspect, Timeout: time.Second}); ok && a.Node.IsLeader {
			return n
		}
	}
	return ""
}

// cut partitions the given nodes from the rest.
func (in *Injector) cut(nodes []string) (func(), bool) {
	for _, a := range nodes {
		for _, b := range in.cluster.Names() {
			if !slices.Contains(nodes, b) {
				in.cluster.CutOneWay(a, b)
				in.cluster.CutOneWay(b, a)
			}
		}
	}
	return in.cluster.Heal, true
}

// takeDown stops a node with the given function. The repair restarts it.
func (in *Injector) takeDown(node string, stop func(string)) (func(), bool) {
	if in.down[node] || !in.tryMarkRecovering(node) {
		return nil, false
	}
	in.down[node] = true
	stop(node)
	return func() {
		in.cluster.Start(node)
		in.down[node] = false
	}, true
}

// killAfterCommit kills a node between a commit to the database and its invalidation, if a workload makes commits.
func (in *Injector) killAfterCommit(node string) {
	in.run.CommitBeforeKill(node)
	in.cluster.Kill(node)
}

func (in *Injector) stop(node string)  { in.shutDown(node, in.cluster.Stop, in.isImpaired()) }
func (in *Injector) leave(node string) { in.shutDown(node, in.cluster.Leave, in.isImpaired()) }

// isImpaired reports whether another fault is active, and has an effect.
func (in *Injector) isImpaired() bool {
	return !in.noActiveFault && in.activeEffect > workload.NoEffect
}

// shutDown ends a node gracefully, and reports whether that timed out with an excuse. It records any other failure as
// a violation.
func (in *Injector) shutDown(node string, end func(node string) error, duringFault bool) (timedOut bool) {
	start := time.Now()
	err := end(node)
	if err == nil {
		in.run.Faults.Closed(node, start)
		if duringFault && slices.ContainsFunc(in.cluster.Names(), in.listsMinorityOfSeeds) {
			in.majorityRemoved = true
		}
		return false
	}
	if mayTimeOut(err, time.Since(start), duringFault) {
		return true
	}
	in.fail("%s failed to shut down after %.1f s: %v", node, time.Since(start).Seconds(), err)
	return false
}

// mayTimeOut reports whether err may end a shutdown: another fault has kept the node from handing over its
// invalidations, its replicas or its membership for all of WithTimeout. The error may have crossed processes as text.
func mayTimeOut(err error, took time.Duration, duringFault bool) bool {
	isTimeout := strings.Contains(err.Error(), context.DeadlineExceeded.Error())
	// Excuse: Close and Leave may time out during another fault that is not a wrong clock, because invalidations or
	// sole replicas are stuck; see docs/limits.md#pending-invalidations and docs/partitioned-maps.md#guarantees.
	return isTimeout && took >= workload.CacheTimeout && duringFault
}

func (in *Injector) killAll() {
	for _, n := range in.cluster.Names() {
		in.killAfterCommit(n)
	}
}

// takeDownAll stops all nodes with the given function. The repair restarts them.
func (in *Injector) takeDownAll(stop func()) (func(), bool) {
	// Excuse: no run has both wrong clocks and a restart of all nodes. Wall clocks measure the downtime; see
	// docs/limits.md#expiry.
	if in.skewedClocks || slices.ContainsFunc(in.cluster.Names(), func(n string) bool { return in.down[n] }) {
		return nil, false
	}
	in.restartedAll = true
	for _, n := range in.cluster.Names() {
		in.down[n] = true
	}
	stop()
	return func() {
		for _, n := range in.cluster.Names() {
			in.cluster.Start(n)
			in.down[n] = false
		}
	}, true
}

// tryMarkRecovering marks node as the one that may lose its state or leave the cluster. It returns false if
// a node is still recovering from an earlier fault.
func (in *Injector) tryMarkRecovering(node string) bool {
	in.checkRecovery()
	// Excuse: two nodes never lose their memory together, except in the workload restarts and in histories. The cluster
	// may then restart empty; see docs/guarantees.md#failures.
	if in.recoveringNode != "" {
		return false
	}
	in.recoveringNode = node
	return true
}

// removeExtraNode makes the extra node, which a fault has added to the cluster, leave again. Otherwise, the
// cluster would keep a member that never returns.
func (in *Injector) removeExtraNode() {
	for in.recoveringNode == extraNode {
		// Excuse: Leave may also time out on this node within a minute of a fault that may lose a partition; see
		// docs/partitioned-maps.md#guarantees.
		mayBeHealing := time.Since(in.lastDisruption) < maxHealingTime
		timedOut := in.shutDown(extraNode, in.cluster.Leave, mayBeHealing)
		if timedOut {
			in.cluster.Start(extraNode)
		} else {
			in.recoveringNode = ""
		}
	}
}

// checkRecovery clears in.recoveringNode if that node is ready again.
func (in *Injector) checkRecovery() {
	if n := in.recoveringNode; n != "" && n != extraNode && !in.down[n] {
		if a, ok := in.cluster.Do(n, &call.Call{Kind: call.Ready, Timeout: time.Second}); ok && a.Outcome == call.Done {
			in.run.Faults.Ready(n)
			in.recoveringNode = ""
		}
	}
}
