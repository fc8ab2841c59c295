package group

import (
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/snapshot"
)

const (
	// minSnapshotLead is how many log entries an incoming snapshot must be ahead of the local log for this
	// node to drop its state.
	//
	// Suppose that in a three-node cluster this node drops its state, the sender crashes, and the third
	// node becomes the leader. The new leader may not know that its last few entries are committed, and
	// cannot find out without this node, so its snapshot ends before them. If those entries were in this
	// node's log, this node would reject the snapshot as too old. The margin covers those entries: one
	// batch, because a batch is appended only after the previous one is applied, plus a few barriers and
	// other internal entries.
	minSnapshotLead = 8
	// accountingStepBytes is how many bytes an incoming snapshot may grow between updates of the memory
	// accounting.
	accountingStepBytes = 64 << 10
	// maxSnapshotOverhead bounds the part of a snapshot that does not count against the memory budget, such
	// as map headers and the operation results kept for deduplication.
	maxSnapshotOverhead = 32 << 20
)

// incomingSnapshot builds a new state from a snapshot stream. The current state stays in use during that time,
// unless both do not fit in memory; see dropStateIfNeeded.
type incomingSnapshot struct {
	*snapshot.Decoder
	fsm     *stateMachine
	builder *fsm.Builder
	meta    stateMeta   // the snapshot's log position and configuration
	started bool        // the first record has arrived
	limit   int64       // maximum size of the snapshot in bytes; written with fsm.mu held
	account fsm.Account // memory used so far, updated every accountingStepBytes; guarded by fsm.mu
}

// newSnapshotBuilder returns a builder for a snapshot that Raft is about to receive. Raft receives one at a
// time.
func (m *stateMachine) newSnapshotBuilder(meta *raft.SnapshotMeta) snapshot.Builder {
	in := &incomingSnapshot{fsm: m, builder: fsm.NewBuilder(), meta: stateMeta{
		LogPosition:        protocol.LogPosition{Index: meta.Index, Term: meta.Term},
		configuration:      meta.Configuration.Clone(),
		configurationIndex: meta.ConfigurationIndex,
	}}
	in.Decoder = snapshot.NewDecoder(in.addRecord)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.setIncoming(in)
	return in
}

// setIncoming sets the snapshot that is being received. The caller holds mu.
func (m *stateMachine) setIncoming(in *incomingSnapshot) {
	m.incoming = in
	m.receiving.Store(in != nil)
}

// addRecord adds one record to the new state. The stream's total size is known once the first record has
// arrived.
func (in *incomingSnapshot) addRecord(b []byte) error {
	declaredSize := int64(0)
	if !in.started {
		declaredSize, _ = in.Remaining() // excludes the first chunk, which already arrived
		in.builder.SetProtocolVersion(in.ProtocolVersion())
		if err := in.fsm.group.raiseProtocolVersion(in.ProtocolVersion()); err != nil {
			return err
		}
	}
	if err := in.builder.Record(b); err != nil {
		return err
	}
	built := in.builder.Account()
	shouldAccount := !in.started || built.Used-in.account.Used >= accountingStepBytes
	if shouldAccount {
		in.setLimit(in.fsm.maxSnapshotSize())
	}
	if size := max(built.Used+in.builder.Overhead(), declaredSize); size > in.limit+maxSnapshotOverhead {
		return in.fsm.rejectOversized(size, in.limit)
	}
	if built.Used > in.limit {
		return in.fsm.rejectOversized(built.Used, in.limit)
	}
	if shouldAccount {
		in.started = true
		failpoint.At("snapshot started", in.fsm.group.Clock.Source)
		return in.fsm.accountIncoming(in, built, declaredSize)
	}
	return nil
}

func (in *incomingSnapshot) setLimit(bytes int64) {
	in.fsm.mu.Lock()
	defer in.fsm.mu.Unlock()
	in.limit = bytes
}

// maxSnapshotSize returns the size in bytes of the largest acceptable snapshot.
func (m *stateMachine) maxSnapshotSize() int64 {
	if !m.replica.life.started.Load() {
		return math.MaxInt64 - maxSnapshotOverhead // load the local snapshot even if the budget shrank
	}
	return m.group.role.maxSnapshotSize()
}

// errSnapshotTooLarge is returned for a snapshot that does not fit in this node's memory.
var errSnapshotTooLarge = errors.New("snapshot exceeds the memory budget")

// rejectOversized logs and returns the error for a snapshot that exceeds limit. The limit keeps a faulty
// leader from exhausting this node's memory. With a correct leader, the rejection is temporary: this node
// reports its budget in its requests, and the leader may have evicted enough cache entries by the time it
// retries.
func (m *stateMachine) rejectOversized(size, limit int64) error {
	m.replica.logger.Warn("rejected snapshot that exceeds the memory budget",
		"event", "snapshot_rejected", "bytes", size, "budget_bytes", limit)
	return fmt.Errorf("%w: %d bytes, limit is %d", errSnapshotTooLarge, size, limit)
}

// Close implements snapshot.Builder.
func (in *incomingSnapshot) Close() error {
	if err := in.Decoder.Close(); err != nil {
		return err
	}
	return in.fsm.accountIncoming(in, in.builder.Account(), 0)
}

// Cancel implements snapshot.Builder.
func (in *incomingSnapshot) Cancel() {
	in.fsm.mu.Lock()
	defer in.fsm.mu.Unlock()
	if in.fsm.incoming == in {
		in.fsm.setIncoming(nil)
		in.fsm.group.State.Balancer.SetIncomingSnapshotBytes(0)
		in.fsm.keepWithinBudget() // the node was allowed more memory while it received the snapshot; see usageLocked
	}
}

// accountIncoming records the memory used so far by an incoming snapshot, whose final size is at least
// minSize bytes. It drops the current state if both do not fit.
func (m *stateMachine) accountIncoming(in *incomingSnapshot, account fsm.Account, minSize int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.replica.life.ctx.Err(); err != nil {
		return err // the replica is stopping, and must leave the state intact for its successor
	}
	// Log entries may have been appended since checkSnapshot accepted the snapshot, so check again. Skip
	// the check at startup, when the snapshot is loaded from disk and is expected to be older than the log.
	if m.meta.Index > 0 && in.meta.Before(m.lastPositionLocked()) {
		return fmt.Errorf("%w: index %d in term %d", errSnapshotTooOld, in.meta.Index, in.meta.Term)
	}
	in.account = account
	m.dropStateIfNeeded(minSize)
	m.group.State.Balancer.SetIncomingSnapshotBytes(account.Used)
	m.keepWithinBudget()
	return nil
}

// dropStateIfNeeded drops the current state if the incoming snapshot, which needs at least minimum bytes, does
// not fit alongside it. The caller must hold m.mu.
//
// Raft does not know that the state is gone, so if the transfer fails, it still believes that this node has
// applied its log. That is safe, because the state is dropped only for a snapshot that is more up to date
// than the local log, in the sense of Raft's election restriction:
//
//  1. The log does not change; see raftLogStore. The node's votes and acknowledgments remain valid, so it
//     keeps voting.
//  2. The snapshot is committed and its last entry is not in this log, so this node cannot win an election
//     (Leader Completeness). Even if it did, it would fail to store its first entry and step down.
//  3. The snapshot includes every committed entry of this log: a committed entry beyond the snapshot would
//     have the same or a later term, and this log holds no such entry. So it is safe to skip the entries
//     that Raft queued for the state machine, and those that a leader reports as committed. (Raft
//     queues up to 128 batches, and starts receiving a snapshot while they are being applied.)
//  4. The node rejects appends, so the leader sends a snapshot, and resends it after a lost connection; see
//     intercept. Another leader may send an older snapshot. The node accepts that only if it is at least as
//     up to date as the local log, in which case 3 holds for it too. Raft deletes the log after restoring a
//     snapshot, and that must not lose any acknowledged entry.
//
// The leader tries to send a snapshot that is well ahead of the log; see [memoryStorage.snapshotView]. It cannot
// if nothing commits without this node, or if this node's log ends with entries that never reached a
// quorum. The new state is then built alongside the old one, however large they are.
//
// While the state is dropped, local reads miss, which a cache permits. Consistent reads must not report an
// entry as absent, so callers that wait for an index block until a snapshot is installed.
func (m *stateMachine) dropStateIfNeeded(minSize int64) {
	if m.incoming == nil || m.stateDropped.Load() {
		return
	}
	used := m.group.State.Account().Used
	if used == 0 || used+max(minSize, m.incoming.account.Used) <= m.group.Budget().Entries {
		return
	}
	last := m.lastPositionLocked()
	snapshotEnd := m.incoming.meta.LogPosition
	if !last.Before(snapshotEnd) || last.Index+minSnapshotLead > snapshotEnd.Index {
		return
	}
	m.stateDropped.Store(true)
	m.group.State.Reset()
	m.replica.logger.Info("discarded local state to make room for a snapshot; reads will miss until it is installed",
		"event", "state_dropped",
		"bytes", used, "index", m.meta.Index, "snapshot_index", m.incoming.meta.Index)
}

// freeze treats the state as dropped, so that no entry is applied, no snapshot is taken, and the log does not change.
// It is for a replica that is about to stop.
func (m *stateMachine) freeze() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stateDropped.Store(true)
}

// intercept is the state machine's part of [raftrpc.Config.Intercept].
//
// While the state is dropped, it rejects appends in a way that makes the leader back up to index 1. If the
// leader compacted that entry, it sends a snapshot. Otherwise this node requests a compaction (see
// [Replica.SendSnapshot]), and until then tells the leader to back off between retries.
func (m *stateMachine) intercept(message any) (raft.RPCResponse, bool) {
	header := raft.RPCHeader{ProtocolVersion: raftrpc.ProtocolVersion}
	switch req := message.(type) {
	case *raft.RequestVoteRequest:
		failpoint.At("vote requested", m.group.Clock.Source)
	case *raft.InstallSnapshotRequest:
		if included, rejected := m.checkSnapshot(req); rejected {
			return raft.RPCResponse{Response: &raft.InstallSnapshotResponse{
				RPCHeader: header,
				Term:      req.Term,
				Success:   included,
			}}, true
		}
	case *raft.AppendEntriesRequest:
		if m.stateDropped.Load() {
			return raft.RPCResponse{Response: &raft.AppendEntriesResponse{
				RPCHeader:      header,
				Term:           m.replica.currentTerm(),
				NoRetryBackoff: req.PrevLogEntry > 0,
			}}, true
		}
		raftrpc.NormalizeAppend(req, m.replica.log, m.applied)
	}
	return raft.RPCResponse{}, false
}

// checkSnapshot decides whether an InstallSnapshot request may reach Raft. included reports that this node
// already holds everything in the snapshot, and rejected that the request must not reach Raft. The check is
// needed because Raft 1.7 and 1.8 install a snapshot even if it is older than the log: they delete the
// whole log, but remember its last index. There are two such cases:
//   - A delayed response makes the leader back up to entries that it has compacted, although this node's
//     log is longer, so the leader sends a snapshot that this node already includes. Installing it would
//     lose acknowledged entries, and the next commit would crash the process because of the gap in the log.
//   - This node is a deposed leader, and its log ends with uncommitted entries beyond the snapshot. After
//     installing it, Raft would still compare candidates with the old end of its log, and so could vote for
//     a node that lacks the snapshot's entries. This node requests a newer snapshot instead; see
//     needsSnapshot.
func (m *stateMachine) checkSnapshot(req *raft.InstallSnapshotRequest) (included, rejected bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var entry raft.Log
	matches := m.replica.log.GetLog(req.LastLogIndex, &entry) == nil && entry.Term == req.LastLogTerm
	if !m.stateDropped.Load() && (matches || req.LastLogIndex <= m.meta.Index) {
		return true, true
	}
	m.snapshotTooOld = !matches && req.LastLogIndex <= m.lastPositionLocked().Index
	return false, m.snapshotTooOld
}

// needsSnapshot reports whether this node must request a snapshot: its state was dropped or the last
// snapshot offered was too old, and no other snapshot is arriving. If so, last is the position of the last
// log entry.
func (m *stateMachine) needsSnapshot() (last protocol.LogPosition, needs bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if (!m.stateDropped.Load() && !m.snapshotTooOld) || m.incoming != nil {
		return protocol.LogPosition{}, false
	}
	return m.lastPositionLocked(), true
}

// errSnapshotTooOld is returned for a snapshot that is less up to date than the local log.
var errSnapshotTooOld = errors.New("snapshot is older than the local log")

// errStateDropped is returned by operations that need the state while it is dropped.
var errStateDropped = errors.New("local state was discarded to make room for an incoming snapshot")

// Restore implements raft.FSM. It does not read rc, because the snapshot was already decoded as it arrived,
// and only replaces the state with the decoded one. Until then, readers see the old state, or an empty one
// if the old state was discarded to make room.
func (m *stateMachine) Restore(rc io.ReadCloser) (err error) {
	defer panics.CatchError(m.replica.life.handlePanic, &err)
	in, ok := m.replica.snapshots.Received()
	if !ok {
		return errors.Join(errors.New("restoring snapshot: no snapshot was received"), rc.Close())
	}
	s := in.(*incomingSnapshot) // all builders come from [stateMachine.newSnapshotBuilder]
	failpoint.At("snapshot received", m.group.Clock.Source)
	last := m.install(s)
	m.advanced.Broadcast()
	m.finishRestore()
	if m.group.isMetadata() { // snapshots of partitions are routine: that is how they move
		m.replica.logger.Info("installed snapshot", "event", "snapshot_installed", "index", last)
	}
	return rc.Close()
}

// install replaces the state with a received snapshot, and returns the index of its last command.
func (m *stateMachine) install(s *incomingSnapshot) (last uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	// Do not use the snapshot's Raft index. An on-disk snapshot may end with one of Raft's internal
	// entries, which never reach the state machine.
	last = s.builder.Account().Index
	m.markSeen(last)
	m.group.State.Adopt(s.builder)
	m.replica.Versions.changedAt.Store(m.group.State.Clock())
	m.lastApplied.Store(last)
	m.meta = s.meta
	m.setIncoming(nil)
	m.stateDropped.Store(false)
	return last
}

// finishRestore tells the clock and the waiting callers of a restored state, if the replica is the current one.
func (m *stateMachine) finishRestore() {
	if !m.replica.isCurrent() {
		return
	}
	if m.group.isMetadata() {
		m.replica.time.observeSnapshot(m.group.State.Clock())
	}
	m.group.deliverRestored()
}

// deliverRestored is called after a snapshot is installed. The snapshot may include operations of local callers.
// This node never applied those itself, so deliverRestored looks up their results in the restored state.
func (g *Group) deliverRestored() {
	g.Writes.Restored(g.State.Clock(), func(first uint64, count int) ([]command.Result, bool) {
		return g.State.RetainedResults(g.Origin, first, count)
	})
}
