package workload

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// This file checks the second sentence of the guarantee: if an invalidation is lost, GetOrLoad reloads within a
// minute. It need not know which are lost, because the others take effect sooner.

const (
	// minMembership is how long a process remains a member after a probe has passed. It is less than any
	// WithDeadMemberTimeout.
	minMembership = 2 * time.Second
	// maxRemovalNotice is how long a removed member may still be listed by the probes of others.
	maxRemovalNotice = 3 * time.Second
)

// The outcomes of checkMinute; see [Run.Judged].
const (
	JudgedLate       = "judged a minute after an invalidation"
	JudgedLost       = "judged a minute after a commit without an invalidation"
	excusedNonMember = "excused by a writer that was not a member"
	excusedUndrained = "excused by a writer that was closed before it could invalidate"
	excusedRefresh   = "excused by a slow reload with RefreshAfter"
)

// maxStaleTime returns how long after a commit a load from the named map may return the old value, if queries take
// the given time.
func maxStaleTime(name string, query time.Duration) time.Duration {
	// Excuse: a page gets twice the time, unless it or its row is partitioned. Each level adds its minute and its load;
	// see docs/guarantees.md#staleness.
	if call.NestsInCache(name) {
		return 2 * (time.Minute + query)
	}
	// Excuse: a MaxStaleness above a minute replaces the minute; see docs/guarantees.md#staleness.
	if strings.HasSuffix(name, call.BoundedRows) {
		return call.LongMaxStaleness + query
	}
	return time.Minute + query
}

// checkMinute checks each load against the commit of its row.
func checkMinute(run *Run, calls []*Event, p *probes) *Violation {
	commits := map[mapKey]*Event{}
	earlier := map[mapKey][]*Event{}  // the loads that started before the commit
	invalidated := map[int64]*Event{} // by the version of the commit
	for _, e := range calls {
		switch {
		case e.Call.Kind == call.Commit && e.Result.Outcome == call.Done:
			commits[entryOf(e)] = e
		case isInvalidation(e):
			invalidated[e.Call.Value] = e
		case isLoad(e) && commits[entryOf(e)] == nil:
			earlier[entryOf(e)] = append(earlier[entryOf(e)], e)
		}
	}
	// Excuse: Get, GetMany and GetEntry are not checked, because they cannot reload; see docs/guarantees.md#staleness.
	for _, e := range only(calls, isLoad) {
		value, found := valueOf(e)
		commit := commits[entryOf(e)]
		// Excuse: the minute covers only the changes of members, and not those of clients; see
		// docs/guarantees.md#staleness.
		if !found || commit == nil || commit.Call.ClientMode {
			continue
		}
		limit := maxStaleTime(e.Call.Map, slowestQuery(earlier[entryOf(e)], commit))
		// Excuse: the longest query for the key that may have been running at the commit adds to the minute; see
		// docs/guarantees.md#staleness.
		if e.From < commit.To+limit {
			continue
		}
		covered := max(p.coveredSince(commit, e.Result.Clusters[0]), p.coveredSince(commit, e.cluster()))
		invalidation := invalidated[commit.Call.Value]
		switch {
		// Excuse: the writer had never been Readable, had been removed, or was on the other side of a split brain. Only
		// members are covered, so the minute starts when it joins the reader's cluster; see
		// docs/guarantees.md#staleness.
		case e.From-limit < covered:
			run.count(excusedNonMember)
		// Excuse: a successful Close or Leave of the writer's node overlaps its commit or its invalidations, and the
		// entry's own invalidation was not called or failed. A service must drain its requests first; see
		// docs/getting-started.md#close-it-on-shutdown. A commit inside AroundCommit has no such excuse.
		case wasUndrained(run, commit, invalidation):
			run.count(excusedUndrained)
		// Excuse: with RefreshAfter, a call may return the old value after half of its timeout; see
		// docs/guarantees.md#staleness.
		case strings.HasSuffix(e.Call.Map, call.RefreshedRows) && e.To-e.From >= e.Call.Timeout/2:
			run.count(excusedRefresh)
		case value < commit.Call.Value:
			isEarlier := func(o *Event) bool { return isLoad(o) && entryOf(o) == entryOf(e) && o.From < e.From }
			loads := only(calls, isEarlier)
			return violation(fmt.Sprintf("%v returned the old value more than a minute after a commit (map %s, %.1f s)",
				e.Call.Kind, e.Call.Map, (e.From-commit.To).Seconds()), append(loads, commit, invalidation, e)...)
		case invalidation == nil:
			run.count(JudgedLost)
		default:
			run.count(JudgedLate)
		}
	}
	return nil
}

// wasUndrained reports whether the node of a commit was closed before its entry could be invalidated. Unlike a crash,
// that leaves no gap, so services must drain their requests first. last is the last invalidation after the commit, or
// nil; for a page, it may be that of its row.
func wasUndrained(run *Run, commit, last *Event) bool {
	if commit.Call.Scope != nil { // Close waits for it
		return false
	}
	request := period{commit.From, commit.To}
	if last != nil {
		if last.Result.Outcome == call.Done && last.Call.Map == commit.Call.Map {
			return false
		}
		request.to = last.To
	}
	return run.Faults.wasClosing(commit.Node, request)
}

// slowestQuery returns the duration of the longest query that may have been running at a commit. A query starts before
// its call ends, and with RefreshAfter may outlive it.
func slowestQuery(loads []*Event, commit *Event) (slowest time.Duration) {
	for _, e := range loads {
		if e.To+e.Call.Delay >= commit.From {
			slowest = max(slowest, e.Call.Delay)
		}
	}
	return slowest
}

// coveredSince returns when the minute of a commit starts for the readers in a cluster: at the commit if its process
// was a member, or else when that joins. The result is forever if it never does.
//
// A cluster that starts after the commit succeeds that of the process, unless there was a split brain.
func (p *probes) coveredSince(commit *Event, cluster string) time.Duration {
	isSuccessor := p.firstSeen[cluster] > commit.To && !p.wasSplit(commit)
	isOwn := cluster == commit.cluster() || cluster == "" || isSuccessor
	if isOwn && p.wasMember(commit) {
		return commit.To
	}
	for _, e := range p.ofWriter(commit) {
		joined := passed(e) && e.Result.Member.Readable && (cluster == e.cluster() || cluster == "")
		if joined && e.StartSeq > commit.EndSeq {
			return e.To
		}
	}
	return forever
}

// wasSplit reports whether another cluster than that of a commit was working at the time.
func (p *probes) wasSplit(commit *Event) bool {
	return slices.ContainsFunc(p.ofMembers, func(e *Event) bool {
		isOther := e.cluster() != commit.cluster() && p.firstSeen[e.cluster()] <= commit.To
		return isOther && passed(e) && e.From >= commit.From
	})
}

// wasMember reports whether the process of a commit had joined its cluster, and had not been removed.
func (p *probes) wasMember(commit *Event) bool {
	id := commit.Result.Member.ID
	joined := commit.Result.Member.Readable
	var lastContact time.Duration
	for _, e := range p.ofWriter(commit) {
		if e.EndSeq > commit.StartSeq || e.Result.Member.ID != id || e.cluster() != commit.cluster() {
			continue
		}
		joined = joined || e.Result.Member.Readable
		if passed(e) {
			lastContact = e.From
		}
	}
	if !joined || commit.cluster() == "" {
		return false
	}
	// Excuse: the writer counts as removed if it had passed no probe for minMembership, and another node's probe
	// omitted it within maxRemovalNotice of the commit. Harness: it sees a removal only through probes.
	doubtful := period{lastContact + minMembership, commit.To + maxRemovalNotice}
	omits := func(e *Event) bool {
		isWitness := passed(e) && e.cluster() == commit.cluster() && doubtful.overlaps(period{e.From, e.To})
		return isWitness && !slices.Contains(e.Result.Member.Members, id)
	}
	return commit.To < doubtful.from || !slices.ContainsFunc(p.ofMembers, omits)
}

// ofWriter returns the probes that show the membership of the process of a commit.
func (p *probes) ofWriter(commit *Event) []*Event {
	return only(p.byProcess[commit.process()], func(e *Event) bool { return e.Call.Map == probeMap })
}
