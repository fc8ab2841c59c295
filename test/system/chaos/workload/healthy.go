package workload

import (
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// This file checks the first sentence of the guarantee: in a healthy cluster, no instance serves the old value once an
// invalidation returns. A write to a map with WaitForAll is checked in the same way.

const (
	// maxApplyTime is how long a healthy node may take to apply a removal.
	maxApplyTime = time.Second
	// partitionLag is how long a partitioned map may lag, in addition to the duration of a probe.
	partitionLag = 20 * time.Millisecond
)

// The outcomes of checkHealthyReads; see [Run.Judged].
const (
	JudgedHealthy      = "judged after a healthy invalidation"
	JudgedScoped       = "judged after a healthy AroundCommit"
	JudgedAwaited      = "judged after a healthy write with WaitForAll"
	excusedCanceled    = "excused by a canceled context"
	excusedUnhealthy   = "excused by an unhealthy caller or reader"
	excusedStarting    = "excused by a reader that was not yet readable"
	excusedPartitioned = "excused by the lag of a partition"
)

// checkHealthyReads checks each lookup against the invalidation or write of its entry, if that had returned.
func checkHealthyReads(run *Run, calls []*Event, p *probes) *Violation {
	commits := map[int]*Event{} // the latest of each client
	writes := map[mapKey]*Event{}
	for _, e := range calls {
		switch {
		case e.Call.Kind == call.Commit:
			commits[e.Client] = e
		case e.Call.Kind == call.Set:
			writes[entryOf(e)] = e
		case isInvalidation(e) || isClientRemoval(e):
			commit := commits[e.Client]
			if commit != nil && e.Call.Map == commit.Call.Map && e.process() == commit.process() {
				writes[entryOf(commit)] = e
			}
		case e.Call.Kind != call.Probe && e.Call.Kind != call.Prime:
			if v := checkHealthyRead(run, p, writes[entryOf(e)], e); v != nil {
				return v
			}
		}
	}
	return nil
}

// checkHealthyRead checks one lookup. write may be nil.
func checkHealthyRead(run *Run, p *probes, write, read *Event) *Violation {
	if write == nil || write.Result.Outcome != call.Done || read.StartSeq < write.EndSeq {
		return nil
	}
	verdict := judgeHealth(run, p, write, read)
	isRemote := write.Call.ClientMode || read.process() != write.process()
	if isRemote && read.From < write.To+partitionLag+probeTimeout {
		run.count(verdict) // other reads would hardly notice a missing wait
	}
	value, found := valueOf(read)
	isStale := found && value < write.Call.Value
	isMissing := !found && write.Call.Kind == call.Set && read.Result.Outcome == call.Absent
	judged := []string{JudgedHealthy, JudgedScoped, JudgedAwaited, JudgedClient, JudgedClientApplied}
	if !slices.Contains(judged, verdict) || (!isStale && !isMissing) {
		return nil
	}
	before, after := p.around(read.process(), write, entryOf(read))
	return violation(fmt.Sprintf("%v returned the old value after %v had returned in a healthy cluster (map %s)",
		read.Call.Kind, write.Call.Kind, read.Call.Map), before, write, read, after)
}

// judgeHealth returns whether a read must reflect a write, or else why not.
func judgeHealth(run *Run, p *probes, write, read *Event) string {
	if write.Call.ClientMode {
		return judgeClient(run, p, write, read)
	}
	entry := entryOf(read)
	isHealthy := func(on process) bool { return wasHealthy(run, p, on, write, entry) }
	// Excuse: the caller's own node may serve the old value once it has changed clusters. A split brain can undo a
	// removal; see docs/limits.md#pending-invalidations.
	isOneCluster := write.stayedIn(write.cluster()) && read.stayedIn(write.cluster())
	switch {
	case isInvalidation(write) && read.process() == write.process() && isOneCluster: // it takes effect immediately
	// Excuse: a canceled context ends the wait; see docs/guarantees.md#invalidations. The workload invalidations checks
	// that the removal follows.
	case write.Call.Canceled:
		return excusedCanceled
	case !isHealthy(write.process()) || !isHealthy(read.process()) || !read.stayedIn(write.cluster()):
		return excusedUnhealthy
	// Excuse: invalidations do not wait for a node that is not Readable; see docs/limits.md#staleness. That covers a
	// read of a replicated map if its node was Readable neither at its probe before the call nor at the read, and its
	// next probe has yet to see the removal.
	case wasStarting(p, write, read):
		return excusedStarting
	// Excuse: invalidations do not wait for partitions; see docs/limits.md#invalidations. Until the reader's probe has
	// seen the removal, the reader gets partitionLag plus a round trip. That limit does not apply in real runs, while
	// any node is unhealthy, or during a fault that can delay a replica.
	case call.IsPartitioned(entry.mapName) && mayLag(run, p, write, read):
		return excusedPartitioned
	}
	if write.Call.Kind == call.Set {
		return JudgedAwaited
	}
	if write.Call.Scope != nil {
		return JudgedScoped
	}
	return JudgedHealthy
}

// wasHealthy reports whether a process reached the leader throughout a write, and applied it within a second. One
// probe shows that it had caught up before, and another that it has applied the write. In between, its link to the
// leader must not have been cut.
func wasHealthy(run *Run, p *probes, on process, write *Event, entry mapKey) bool {
	before, after := p.around(on, write, entry)
	// Excuse: the probe after the write ended a second or more after the write started. The caller and the reader must
	// both apply it within a second; see docs/guarantees.md#staleness.
	if before == nil || after == nil || after.To >= write.From+maxApplyTime {
		return false
	}
	for _, probe := range []*Event{before, after} {
		leader := probe.Result.Member.Leader // a node without one can pass the probe of a partition that it holds alone
		wasCut := leader == "" || run.Faults.wasCut(on.node, p.nodes[leader], period{before.From, write.To})
		// Excuse: the probe failed, or found no leader or another cluster, or the link to the leader was cut or reset.
		// The caller and the reader must both reach the leader; see docs/guarantees.md#staleness.
		if wasCut || !passed(probe) || probe.cluster() != write.cluster() {
			return false
		}
	}
	return true
}

// wasStarting reports whether a read of a replicated map on a healthy node may have come too early, because the write
// did not wait for a node that was not yet readable. It cannot once the node's probe has seen the write.
func wasStarting(p *probes, write, read *Event) bool {
	entry := entryOf(read)
	before, after := p.around(read.process(), write, entry)
	wasUnreadable := !before.Result.Member.Readable && read.Result.Starting
	return !call.IsPartitioned(entry.mapName) && wasUnreadable && read.StartSeq < after.EndSeq
}

// mayLag reports whether a read of a partitioned map on a healthy node may have come too early. Reads never go back, so
// it cannot once the node's probe has seen the write. Until then, any replica may serve it. Those lag by milliseconds,
// unless one is unhealthy, or a fault or a busy machine delays it.
func mayLag(run *Run, p *probes, write, read *Event) bool {
	entry := entryOf(read)
	_, own := p.around(read.process(), write, entry)
	if read.StartSeq > own.EndSeq {
		return false
	}
	var slowest time.Duration
	since := write.From
	for on, all := range p.byProcess {
		if all[0].From > read.To || all[len(all)-1].To < write.From-probeTimeout { // it was not running
			continue
		}
		if !wasHealthy(run, p, on, write, entry) {
			return true
		}
		before, _ := p.around(on, write, entry)
		since = min(since, before.From)
		slowest = max(slowest, before.To-before.From)
	}
	mayBeDelayed := !run.InProcess || run.Faults.worstEffect(period{since, read.From}) > NoEffect
	return mayBeDelayed || read.From < write.To+partitionLag+slowest
}
