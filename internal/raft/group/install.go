package group

import (
	"errors"
	"fmt"
	"runtime"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/snapshot"
)

const (
	// minLead is by how many entries a new state must be ahead of this node's log for the node to
	// drop its own state. The schedule: of three nodes, the leader that sends the state dies, and
	// another node takes over. The new leader may not know that the last entries are committed,
	// and cannot find out without this node. If these entries were in this node's log, the state
	// that the new leader sends would be too old to be accepted. There is one batch of them,
	// because a batch is only logged when the previous one has been applied, and a few entries
	// that Raft and this package log beside batches.
	minLead = 8
	// accountStep is the number of bytes of an incoming state after which it is accounted for
	// again.
	accountStep = 64 << 10
	// maxFurther is the size of everything in a state that is no entry, such as the heads of maps,
	// and the results of the latest operations. No budget counts it.
	maxFurther = 32 << 20
)

// incoming builds a state from a stream: next to the present state, or in the place of the dropped
// one.
type incoming struct {
	*snapshot.Decoder
	fsm     *stateMachine
	builder *fsm.Builder
	at      stateMeta
	begun   bool        // the first record has arrived
	most    int64       // the size that the state may have; written by record, with the state machine's mu
	account fsm.Account // of the built part, up to a step behind; guarded by the state machine's mu
}

// receive begins to build a state that Raft receives. Raft receives one at a time.
func (m *stateMachine) receive(meta *raft.SnapshotMeta) snapshot.Builder {
	in := &incoming{fsm: m, builder: fsm.NewBuilder(), at: stateMeta{
		LogPosition:        protocol.LogPosition{Index: meta.Index, Term: meta.Term},
		configuration:      meta.Configuration.Clone(),
		configurationIndex: meta.ConfigurationIndex,
	}}
	in.Decoder = snapshot.NewDecoder(in.record)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.incoming = in
	return in
}

// record adds one record to the state. When the first one arrives, the size of all records is
// known.
func (in *incoming) record(b []byte) error {
	declared := int64(0)
	if !in.begun {
		declared, _ = in.Payload() // without the first chunk, which has arrived
		in.builder.SetLevel(in.Level())
		if err := in.fsm.expectLevel(in.Level()); err != nil {
			return err
		}
	}
	if err := in.builder.Record(b); err != nil {
		return err
	}
	built := in.builder.Account()
	next := !in.begun || built.Used-in.account.Used >= accountStep
	if next {
		in.setMost(in.fsm.maxState())
	}
	if size := built.Used + in.builder.Further(); max(size, declared) > in.most+maxFurther {
		return in.fsm.refuseSize(max(size, declared), in.most)
	} else if built.Used > in.most {
		return in.fsm.refuseSize(built.Used, in.most)
	}
	if next {
		in.begun = true
		failpoint.At("state begun", in.fsm.clock.Source)
		return in.fsm.incomingGrew(in, built, declared)
	}
	return nil
}

func (in *incoming) setMost(bytes int64) {
	in.fsm.mu.Lock()
	defer in.fsm.mu.Unlock()
	in.most = bytes
}

// errStateSize is returned for a state that this node has no memory for.
var errStateSize = errors.New("the state is larger than the memory budget of this node")

// refuseSize refuses a state because of its size. The leader sends it again, and may have evicted
// entries until then: it learns the budget of this node with each request. A leader with a fault
// cannot fill this node's memory.
func (m *stateMachine) refuseSize(size, most int64) error {
	m.logger.Warn("this node has refused the entries that the leader sends, because they exceed its memory budget",
		"event", "snapshot_rejected", "bytes", size, "budget_bytes", most)
	return fmt.Errorf("%w: %d bytes, and the node has room for %d", errStateSize, size, most)
}

// Close implements snapshot.Builder.
func (in *incoming) Close() error {
	if err := in.Decoder.Close(); err != nil {
		return err
	}
	return in.fsm.incomingGrew(in, in.builder.Account(), 0)
}

// Cancel implements snapshot.Builder.
func (in *incoming) Cancel() {
	in.fsm.mu.Lock()
	defer in.fsm.mu.Unlock()
	if in.fsm.incoming == in {
		in.fsm.incoming = nil
		in.fsm.state.SetIncoming(0)
		in.fsm.keepWithinBudget() // the limit for entries may be lower again
	}
}

// incomingGrew records what an incoming state takes, and that it will take at least minimum bytes.
func (m *stateMachine) incomingGrew(in *incoming, account fsm.Account, minimum int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.ctx.Err(); err != nil {
		return err // the state belongs to the next incarnation, or will soon
	}
	// entries have arrived since refuseState; at the start, the log goes on from a snapshot
	if m.at.Index > 0 && in.at.Before(m.end()) {
		return fmt.Errorf("%w: index %d in term %d", errOldState, in.at.Index, in.at.Term)
	}
	in.account = account
	m.dropIfNeeded(minimum)
	m.state.SetIncoming(account.Used)
	m.keepWithinBudget()
	return nil
}

// dropIfNeeded drops the present state if the incoming one, which takes at least minimum bytes,
// does not fit next to it. The caller holds mu.
//
// Raft does not know that the state is gone. If the transfer breaks off, Raft believes that this
// node has applied its log, although the node has nothing. This does no harm, because the state is
// only dropped for one with a later position than the last entry of this node's log, by the rule
// of Raft's votes:
//
//  1. The log stays as it is, see frozenLog. The node's votes and confirmations still hold. So the
//     node goes on voting.
//  2. The incoming state is committed, and its last entry is not in this log. So this node wins no
//     election (Raft's Leader Completeness). If Raft believed otherwise, it could not store its
//     first entry, which ends the leadership.
//  3. The incoming state has every committed entry of this log. A committed entry above it would
//     be of the same or a later term, and this log has none. So entries that Raft has queued for
//     the state machine are skipped, and so are entries that a leader says are committed. (Raft
//     queues up to 128 batches, and begins to receive a state while they are being applied.)
//  4. The node refuses appends, so that the leader sends its state, see refuse. A leader that has
//     lost the connection sends the state again. Another leader may send an older state. The node
//     accepts it only if it is not older than the end of this log, and then 3 holds for it as
//     well. Raft removes the log when it has restored a state, and no entry that this node has
//     confirmed may be lost in that way.
//
// A leader makes sure that the state is well ahead of the log, see [Replica.viewAhead]. It cannot
// do so if nothing can be committed without this node, or if this node's log ends with entries
// that no majority has. Then the new state is built next to the old one, however large both are.
//
// Without a state, local reads miss, as reads of a cache may. Nobody may be told that an entry
// does not exist. So callers that wait until this node has applied an entry wait until the state
// has arrived.
func (m *stateMachine) dropIfNeeded(minimum int64) {
	if m.incoming == nil || m.dropped.Load() {
		return
	}
	used := m.state.Account().Used
	if used == 0 || used+max(minimum, m.incoming.account.Used) <= m.budget().Entries {
		return
	}
	if end, at := m.end(), m.incoming.at.LogPosition; !end.Before(at) || end.Index+minLead > at.Index {
		return
	}
	m.dropped.Store(true)
	m.state.Reset()
	m.logger.Info("this node has dropped its state to make room for the one that it receives; its reads miss until "+
		"that is complete", "event", "state_dropped",
		"bytes", used, "index", m.at.Index, "snapshot_index", m.incoming.at.Index)
}

// refuse answers a message in place of Raft if it returns true.
//
// While there is no state, refuse answers the appends. The answer makes the leader go back to its
// first log entry. If the leader does not have that entry any more, it sends its state. If it has
// the entry, this node asks it to trim its log, see [Replica.SendState]. Until then the leader is
// told to pause before it tries again.
func (m *stateMachine) refuse(message any) (raft.RPCResponse, bool) {
	header := raft.RPCHeader{ProtocolVersion: raftrpc.ProtocolVersion}
	switch q := message.(type) {
	case *raft.RequestVoteRequest:
		failpoint.At("vote requested", m.clock.Source)
	case *raft.InstallSnapshotRequest:
		if included, refused := m.refuseState(q); refused {
			return raft.RPCResponse{Response: &raft.InstallSnapshotResponse{
				RPCHeader: header,
				Term:      q.Term,
				Success:   included,
			}}, true
		}
	case *raft.AppendEntriesRequest:
		if m.dropped.Load() {
			return raft.RPCResponse{Response: &raft.AppendEntriesResponse{
				RPCHeader:      header,
				Term:           m.term(),
				NoRetryBackoff: q.PrevLogEntry > 0,
			}}, true
		}
		m.correct(q)
	}
	return raft.RPCResponse{}, false
}

// refuseState reports whether Raft must not install a state, and whether this node has everything
// that is in the state. Raft, 1.7 and 1.8, goes back to an older state, removes the whole log, and
// remembers where the log had ended.
//
//   - The schedule for a state that is included: a delayed answer makes the leader go back to
//     entries that its log does not have any more. So the leader sends its snapshot, and this
//     node's log is longer. The node would lose entries that it has confirmed. Then the next commit
//     would end the process, because the log has a gap.
//   - The schedule for another state: a leader has been cut off, and its log ends with entries of
//     its own. The next leader's state ends before the last of these. Raft would take part in
//     elections with the old end of its log, and vote for nodes that lack the state. So this node
//     asks for a later state, see needsState.
func (m *stateMachine) refuseState(q *raft.InstallSnapshotRequest) (included, refused bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var entry raft.Log
	matches := m.log.GetLog(q.LastLogIndex, &entry) == nil && entry.Term == q.LastLogTerm
	if !m.dropped.Load() && (matches || q.LastLogIndex <= m.at.Index) {
		return true, true
	}
	m.tooOld = !matches && q.LastLogIndex <= m.end().Index
	return false, m.tooOld
}

// correct changes an append so that Raft takes it as section 5.3 of the Raft paper demands.
//
//   - An append says nothing about the entries after its last one, which may be those of a former
//     leader. Raft would take them for committed if the leader's commit index is that high.
//   - If the log begins later than the append, everything before the log is committed. Raft would
//     not find these entries, and refuse the append. The leader would go back until it sends its
//     state, again and again.
func (m *stateMachine) correct(q *raft.AppendEntriesRequest) {
	q.LeaderCommitIndex = min(q.LeaderCommitIndex, q.PrevLogEntry+uint64(len(q.Entries)))
	skip := func(end uint64) { q.Entries = q.Entries[min(end-q.PrevLogEntry, uint64(len(q.Entries))):] }
	first, err := m.log.FirstIndex()
	switch applied := m.applied(); {
	case err != nil:
	case first > q.PrevLogEntry:
		skip(first - 1)
		q.PrevLogEntry, q.PrevLogTerm = 0, 0
	case first == 0 && applied.Index > q.PrevLogEntry:
		skip(applied.Index)
		q.PrevLogEntry, q.PrevLogTerm = applied.Index, applied.Term
	}
}

// needsState reports whether there is no state, or only an old one, and none is arriving. end is
// the end of the log.
func (m *stateMachine) needsState() (end protocol.LogPosition, needs bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.dropped.Load() && !m.tooOld || m.incoming != nil {
		return protocol.LogPosition{}, false
	}
	return m.end(), true
}

// frozenLog is the log as Raft sees it. While there is no state, the log does not change.
//
// The schedule that requires this, beside schedules that are impossible: Raft is receiving a
// state, and an append waits. The state is dropped, and the transfer breaks off. Raft takes the
// append, which had passed the check of refuse before.
type frozenLog struct {
	logStore
	fsm       *stateMachine
	disk      *metrics.Stopwatch
	retained  func() (first uint64, lags bool) // see [Replica.retained]; nil: the log is on disk
	withholds func(*raft.Log) bool             // see [Replica.withholds]
}

// IsMonotonic implements raft.MonotonicLogStore.
func (l frozenLog) IsMonotonic() bool {
	defer panics.Catch(l.fsm.fail)
	m, ok := l.logStore.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

// GetLog implements raft.LogStore.
//
// Raft panics if it cannot read an entry that it has to apply. So after a panic of the log, the
// goroutine ends. The goroutines that send entries take the error instead, because others wait for
// them.
func (l frozenLog) GetLog(index uint64, log *raft.Log) (err error) {
	defer func() {
		if errors.As(err, new(*panics.Error)) && panics.Within("(*Raft).processLogs") {
			runtime.Goexit()
		}
	}()
	defer panics.Return(l.fsm.fail, &err)
	if err = l.logStore.GetLog(index, log); err == nil && l.withholds(log) {
		return raft.ErrLogNotFound
	}
	return err
}

// StoreLog implements raft.LogStore.
func (l frozenLog) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (l frozenLog) StoreLogs(logs []*raft.Log) (err error) {
	defer panics.Return(l.fsm.fail, &err)
	if l.fsm.dropped.Load() {
		return errNoState
	}
	for _, entry := range logs {
		if entry.Type != raft.LogCommand {
			continue
		}
		if err := l.fsm.expectLevel(command.LevelOf(entry.Data)); err != nil {
			return err
		}
	}
	if l.fsm.durable {
		l.disk.Start()
		defer func() {
			l.fsm.measure.Syncs.Add(l.disk.Stop(), 1)
			l.fsm.measure.Disk.Set(err)
		}()
	}
	err = l.logStore.StoreLogs(logs)
	failpoint.At("entries stored", l.fsm.clock.Source)
	return err
}

// DeleteRange implements raft.LogStore.
func (l frozenLog) DeleteRange(lowest, highest uint64) (err error) {
	defer panics.Return(l.fsm.fail, &err)
	if l.fsm.dropped.Load() {
		return errNoState
	}
	if l.retained != nil && l.isTrim(lowest, highest) {
		keep, _ := l.retained()
		if keep <= lowest {
			return nil
		}
		highest = min(highest, keep-1)
	}
	return l.logStore.DeleteRange(lowest, highest)
}

// isTrim reports whether Raft removes the oldest entries and keeps others. It also removes the
// newest entries, if another leader has replaced them, and all of them, if they come before a
// state that it has restored.
func (l frozenLog) isTrim(lowest, highest uint64) bool {
	first, err := l.FirstIndex()
	if err != nil || lowest > first {
		return false
	}
	last, err := l.LastIndex()
	return err == nil && highest < last
}
