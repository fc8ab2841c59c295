package raftrpc

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
)

// This file collects the workarounds for defects of hashicorp/raft. A program can select any release from 1.7.1, which
// go.mod requires, to 1.8.0, the newest one in test/compat. A workaround can be removed once go.mod requires a release
// that it does not list.
//
// More defects of raft 1.7.1 to 1.8.0 are avoided by the design of a whole component. The numbers are those of the
// reports in hashicorp/raft, and there may be others.
//   - The heartbeat handler races with the main loop, and logs diverge (#695); see heartbeat.go and
//     TestHeartbeatOvertakesBatch.
//   - A pipeline deadlocks after a rejection (#611, #612); see pipeline.go and TestRejectedPipelineDoesNotHang.
//   - A pipeline does not send a lagging follower's backlog; see backlog.go.
//   - A leadership transfer can block writes forever (#696); see group/leadership.go and
//     TestLeadershipTransferToLaggingVoter.
//   - A leader with a hung disk prevents elections (#503); see stallDetector in group/leadership.go, and
//     TestSlowDiskDeposesOnlyAStalledLeader.
//   - A snapshot is installed even if it is older than the log (#697); see checkSnapshot in group/install.go, and
//     TestSnapshotOlderThanLogIsNotInstalled.
//   - Apply hangs during a shutdown (#498), so the proposer stops first; see
//     TestCloseStopsAllGoroutinesAndFailsPendingWrites.
//   - Falling back to an older snapshot panics (#85), so New reports the gap; see
//     TestLoadRejectsCorruptOrMissingSnapshot.
//   - Raft finds no log entry after a compaction (#86), so one is always kept; see TestDurableRandomOperations.
//
// These defects remain:
//   - A deposed leader with a hung disk keeps its lease (#667). It reports the wrong role, but serves no stale
//     linearizable read; see TestSlowDiskDeposesOnlyAStalledLeader.
//   - Nothing bars a node that cannot write from being elected again (#614), although that does not happen in
//     TestLeaderDiskIsFull.
//   - A leader steps down needlessly after 1 s without a quorum (#634, #652). That costs an election, and no data; see
//     TestIsolatedLeaderStepsDown.
//
// A panic on one of Raft's own goroutines cannot be recovered, so those that input can reach are prevented:
//   - A configuration cannot be decoded, or an entry has an unknown type; see validate.go.
//   - A committed entry is missing from the log; see NormalizeAppend.
//   - A read of the log or a write of the term fails. Package logstore stops the node first.
//   - A read of the log panics; see CloseForPlaceholder.
//   - The log is unreadable at startup, which is returned as an error.

// NormalizeAppend rewrites an append so that Raft handles it as section 5.3 of the Raft paper requires. lastApplied
// returns the position of the last entry that the state machine has applied.
//
//   - An append says nothing about the entries after its last one, which may come from a previous leader.
//     Raft would consider them committed if the leader's commit index is high enough.
//   - Everything before the first entry of the log is committed. If the append starts earlier, Raft would
//     fail to find those entries and reject it. The leader would then back up until it sends a snapshot,
//     over and over.
//
// Affects raft 1.7.1 to 1.8.0.
func NormalizeAppend(req *raft.AppendEntriesRequest, log raft.LogStore, lastApplied func() protocol.LogPosition) {
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries)))
	skip := func(end uint64) { req.Entries = req.Entries[min(end-req.PrevLogEntry, uint64(len(req.Entries))):] }
	first, err := log.FirstIndex()
	switch {
	case err != nil:
	case first > req.PrevLogEntry:
		skip(first - 1)
		req.PrevLogEntry = 0
		req.PrevLogTerm = 0
	case first == 0:
		// Call lastApplied only if the log is empty. It waits for a running Apply, which would block this
		// connection and the leader's heartbeats on it.
		if applied := lastApplied(); applied.Index > req.PrevLogEntry {
			skip(applied.Index)
			req.PrevLogEntry = applied.Index
			req.PrevLogTerm = applied.Term
		}
	}
}

// BypassVoterCheck rewrites a vote request so that Raft judges the candidate by its log alone, as the Raft
// paper specifies. hashicorp/raft also rejects a candidate that is not a voter in the local configuration,
// which may be stale. servers returns that configuration.
//
// Suppose that A leads A, B and C, and promotes C after C has restarted. The promotion commits on A and C,
// and A crashes before B receives it. B's log is too short to win C's vote, so if B rejected C, there would
// be no leader until A returned. If A returned without its data, everything would be lost.
//
// Affects raft 1.7.1 to 1.8.0.
func BypassVoterCheck(message any, servers func() []raft.Server) {
	switch req := message.(type) {
	case *raft.RequestVoteRequest:
		req.ID = nil // Raft then skips the check
	case *raft.RequestPreVoteRequest:
		for _, s := range servers() {
			if s.Suffrage == raft.Voter {
				req.ID = []byte(s.ID) // claim the ID of any voter to pass the check; Raft otherwise uses the address
			}
		}
	}
}

// announceLeader makes Raft become a follower of a snapshot's sender before the snapshot is received.
//
// Suppose that a partitioned node has become a candidate, and the first message from its term's leader is a
// snapshot. Raft records the leader but remains a candidate. If the transfer then fails and the leader dies, the node
// rejects every vote request, because it believes that there is a leader, and only a follower ever times out on its
// leader. A three-node cluster then never elects a leader again.
//
// Affects raft 1.7.1 to 1.8.0.
func (t *Transport) announceLeader(q *raft.InstallSnapshotRequest) error {
	_, err := t.callLocal(t.ctx, &raft.AppendEntriesRequest{RPCHeader: q.RPCHeader, Term: q.Term})
	return err
}

// CloseForPlaceholder closes the transport, and returns a no-op entry to give to Raft in place of the unreadable entry
// at index. The caller must also keep the log and the state machine from changing, and shut Raft down.
//
// Raft panics on its own goroutine if it cannot read an entry that it must apply. The log store cannot exit that
// goroutine instead, because it cannot tell it from a replication goroutine, whose exit would make Shutdown hang. The
// placeholder never reaches a follower, because a closed transport sends no entries.
//
// Affects raft 1.7.1 to 1.8.0.
func (t *Transport) CloseForPlaceholder(index uint64) raft.Log {
	_ = t.Close() // never fails
	return raft.Log{Index: index, Type: raft.LogNoop}
}

// isPlaceholder reports whether entry is from [Transport.CloseForPlaceholder]. Every real entry has a term.
func isPlaceholder(entry *raft.Log) bool { return entry.Type == raft.LogNoop && entry.Term == 0 }

// OrderVotes wraps a stable store so that, for each vote, the candidate is written before the term.
//
// Raft writes the term first (hashicorp/raft#661). After a crash or a failed write in between, the stored
// record would say that this node voted for the previous candidate in the new term, and Raft would grant
// that candidate's request without comparing logs. In the opposite order, only the record for a past term
// is wrong, which is harmless because Raft rejects all requests from past terms. See
// TestInterruptedVoteElectsNoStaleCandidate.
//
// Affects raft 1.7.1 to 1.8.0.
func OrderVotes(s raft.StableStore) raft.StableStore { return &orderedVotes{StableStore: s} }

type orderedVotes struct {
	raft.StableStore
	term uint64 // term of the vote being written; used only by Raft's main loop
}

// SetUint64 implements raft.StableStore. It holds back the term of a vote until Set has stored the candidate.
func (s *orderedVotes) SetUint64(key []byte, n uint64) error {
	if string(key) != logstore.VoteTermKey {
		return s.StableStore.SetUint64(key, n)
	}
	s.term = n
	return nil
}

// Set implements raft.StableStore. After the candidate of a vote, it stores the vote's term.
func (s *orderedVotes) Set(key, value []byte) error {
	if err := s.StableStore.Set(key, value); err != nil || string(key) != logstore.VoteKey {
		return err
	}
	return s.StableStore.SetUint64([]byte(logstore.VoteTermKey), s.term)
}

// logDiscarded is the type that marks the entries of a failed append. Raft ignores it, and no valid request
// contains it.
const logDiscarded raft.LogType = 0xff

// MonotonicLog is a log store that implements raft.MonotonicLogStore.
type MonotonicLog interface {
	raft.LogStore
	raft.MonotonicLogStore
}

// GuardTruncation wraps log so that Raft survives a failed append after a truncation. The error of that
// append is hidden from Raft and passed to onError instead. Raft must receive its requests from a
// [Transport], or it would acknowledge entries that it has not stored.
//
// A follower replaces conflicting entries in two steps: it truncates its log, and then appends. If the
// append fails, for example on a full disk, Raft still caches the index and term of the
// deleted last entry. It then rejects every later attempt to replace the entries, campaigns with entries
// that it no longer holds, and panics when it is told that they are committed.
//
// Raft updates the cached position only after a successful append, by copying it from the last entry of the
// request. As a workaround, the log store pretends that the append succeeded, and overwrites the index and
// term of the request's entries with those of its real last entry. It also marks those entries, so that the
// transport can turn Raft's successful response into a rejection.
//
// Affects raft 1.7.1 to 1.8.0.
func GuardTruncation(log MonotonicLog, onError func(error)) (MonotonicLog, error) {
	last, err := log.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("reading last log index: %w", err)
	}
	return &truncationGuard{MonotonicLog: log, onError: onError, lastIndex: last}, nil
}

type truncationGuard struct {
	MonotonicLog
	onError   func(error)
	lastIndex uint64 // the last index that Raft has cached; used only by Raft's main loop
}

// StoreLog implements raft.LogStore.
func (g *truncationGuard) StoreLog(log *raft.Log) error { return g.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (g *truncationGuard) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	truncated := logs[0].Index <= g.lastIndex // only a follower overwrites entries
	var lastEntry *raft.Log                   // a pointer, so that ordinary appends do not allocate
	if truncated {
		lastEntry = new(raft.Log)
		// If the log is empty now, the index and term stay zero, and Raft uses those of its snapshot.
		if err := g.GetLog(logs[0].Index-1, lastEntry); err != nil && !errors.Is(err, raft.ErrLogNotFound) {
			return err
		}
		if isPlaceholder(lastEntry) { // with its term, Raft would store a vote for any candidate
			return fmt.Errorf("log entry %d is unreadable", lastEntry.Index)
		}
	}
	if err := g.MonotonicLog.StoreLogs(logs); err != nil {
		if !truncated {
			return err
		}
		g.onError(err)
		for _, log := range logs {
			*log = raft.Log{Index: lastEntry.Index, Term: lastEntry.Term, Type: logDiscarded}
		}
	}
	g.lastIndex = logs[len(logs)-1].Index
	return nil
}

// rejectDiscarded turns Raft's response into a rejection if the log has discarded the entries of the
// request.
func rejectDiscarded(request any, response raft.RPCResponse) {
	q, ok := request.(*raft.AppendEntriesRequest)
	if !ok || len(q.Entries) == 0 || q.Entries[len(q.Entries)-1].Type != logDiscarded {
		return
	}
	if r, ok := response.Response.(*raft.AppendEntriesResponse); ok {
		r.Success = false
	}
}
