package workload

import (
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// This file holds the writers of the freshness workload that are not members; see [call.Call.ClientMode].

const (
	// clientTimeout is the timeout of a client's removal. It exceeds maxRestartWait, so a restart excuses no error.
	clientTimeout = 4 * time.Second
	// probeCycle is a time in which each running node is probed.
	probeCycle = probeInterval + probeTimeout
)

// The outcomes of judgeClient, besides those of judgeHealth; see [Run.Judged].
const (
	JudgedClient        = "judged after a client's removal, on a healthy node"
	JudgedClientApplied = "judged after a client's removal, on a node that had caught up"
	excusedClientReader = "excused from a client's removal by an unhealthy reader"
	excusedClientSplit  = "excused from a client's removal by another cluster"
)

// inClientMode turns a member's invalidation into the same call of a client, or into its synonym.
func inClientMode(c *Client, req call.Call) call.Call {
	synonyms := map[call.Kind]call.Kind{call.Invalidate: call.Delete, call.InvalidateAll: call.Clear}
	if kind, ok := synonyms[req.Kind]; ok && c.IntN(2) == 0 {
		req.Kind = kind
	}
	req.ClientMode = true
	req.Canceled = false
	req.Timeout = clientTimeout
	return req
}

// isClientRemoval reports whether e is a removal in client mode.
func isClientRemoval(e *Event) bool { return e.Call.ClientMode && e.Call.Kind != call.Commit }

// judgeClient returns whether a read must reflect a client's successful removal, or else why not. The member that
// relays it has no excuse, because a client cannot choose a healthy one.
func judgeClient(run *Run, p *probes, write, read *Event) string {
	entry := entryOf(read)
	switch {
	// Excuse: the node on the client's host was not in the reader's cluster, or a probe within a second of the call
	// reported another cluster. A split brain can undo a removal; see docs/limits.md#pending-invalidations. Harness: it
	// does not see which member responded.
	case !read.stayedIn(write.cluster()) || p.sawOtherCluster(write):
		return excusedClientSplit
	case p.caughtUp(write, read):
		return JudgedClientApplied
	// Excuse: a reader that has passed no probe since the call has the excuses of judgeHealth, because the reader must
	// be healthy; see docs/guarantees.md#staleness.
	case !wasHealthy(run, p, read.process(), write, entry):
		return excusedClientReader
	case wasStarting(p, write, read):
		return excusedStarting
	case call.IsPartitioned(entry.mapName) && mayLag(run, p, write, read):
		return excusedPartitioned
	}
	return JudgedClient
}

// sawOtherCluster reports whether a client's removal may have reached another cluster than that of its host's node.
func (p *probes) sawOtherCluster(write *Event) bool {
	around := period{write.From - probeCycle, write.To + probeCycle}
	return slices.ContainsFunc(p.ofMembers, func(e *Event) bool {
		isOther := e.cluster() != "" && e.cluster() != write.cluster()
		return isOther && around.overlaps(period{e.From, e.To})
	})
}

// caughtUp reports whether the process of a read had passed a probe of its entry's Raft group since a write.
//
// A node without a leader can still pass the probe of a partition, but its GetOrLoad works as a local cache.
func (p *probes) caughtUp(write, read *Event) bool {
	want := probeOf(entryOf(read))
	isLoad := read.Call.Kind == call.Load || read.Call.Kind == call.LoadMany
	return slices.ContainsFunc(p.byProcess[read.process()], func(e *Event) bool {
		isBetween := write.EndSeq < e.StartSeq && e.EndSeq < read.StartSeq
		isOfGroup := e.Call.Map == want.Map && slices.Equal(e.Call.Keys, want.Keys)
		isLocalCache := isLoad && call.IsPartitioned(e.Call.Map) && e.Result.Member.Leader == ""
		return isBetween && isOfGroup && !isLocalCache && passed(e) && e.cluster() == write.cluster()
	})
}
