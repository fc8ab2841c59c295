package group

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/snapshot"
)

// stateMachine adapts the group's state to Raft for one replica. It implements raft.FSM and
// raft.ConfigurationStore.
type stateMachine struct {
	replica     *Replica
	group       *Group
	applyFailed bool // an entry could not be applied; used only by Raft's FSM goroutine

	mu        sync.Mutex // guards the fields below; held during Apply, so that no view sees a partly applied entry
	meta      stateMeta  // log position and configuration of the current state
	checksums []checksum // oldest first
	// outgoing is the snapshot being sent, or nil. It is written with mu held, but is atomic because the
	// handler of incoming appends reads it. That handler must not wait for Apply, because heartbeats arrive
	// on the same connection.
	outgoing atomic.Pointer[outgoingSnapshot]
	// usesLogReserve is set from the start of a snapshot transfer until the log has shrunk again; see
	// [memory.Budget.LogReserve]. It is written with mu held.
	usesLogReserve atomic.Bool

	incoming       *incomingSnapshot // the snapshot being received or awaiting Restore, or nil
	receiving      atomic.Bool       // incoming is not nil; written with mu held
	stateDropped   atomic.Bool       // the state was discarded to fit a snapshot, or frozen; written with mu held
	snapshotTooOld bool              // the last snapshot that a leader offered was older than the local log

	advanced    wait.Signal   // broadcast after lastApplied has changed
	lastApplied atomic.Uint64 // index of the last fully applied command
}

// stateMeta holds the position of the last log entry that a state includes, and the Raft configuration at
// that position.
type stateMeta struct {
	protocol.LogPosition
	configuration      raft.Configuration
	configurationIndex uint64
}

// lastPosition returns the position of the last log entry, or that of the last applied entry if it is
// later, as it is after a snapshot is installed.
func (m *stateMachine) lastPosition() protocol.LogPosition {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lastPositionLocked()
}

func (m *stateMachine) lastPositionLocked() protocol.LogPosition {
	var entry raft.Log
	index, err := m.replica.log.LastIndex()
	if err != nil || index == 0 || index < m.meta.Index {
		return m.meta.LogPosition
	}
	if m.replica.log.GetLog(index, &entry) != nil {
		return protocol.LogPosition{Term: math.MaxUint64} // unreadable: treat all snapshots as older
	}
	return protocol.LogPosition{Index: entry.Index, Term: entry.Term}
}

// applied returns the position of the last applied command or configuration.
func (m *stateMachine) applied() protocol.LogPosition {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.meta.LogPosition
}

// hasApplied reports whether the state includes the command at index. It takes no lock.
func (m *stateMachine) hasApplied(index uint64) bool {
	return !m.stateDropped.Load() && m.lastApplied.Load() >= index
}

// awaitApplied waits until the state includes the command at index. It returns false if ctx is done or the replica
// stops first.
func (m *stateMachine) awaitApplied(ctx context.Context, index uint64) bool {
	for !m.hasApplied(index) {
		advanced := m.advanced.Next()
		if m.hasApplied(index) {
			break
		}
		select {
		case <-advanced:
		case <-ctx.Done():
			return false
		case <-m.replica.life.ctx.Done():
			return false
		}
	}
	return true
}

// continueAt makes a new in-memory replica continue from the current state, as if it had installed a snapshot with the
// given position and voters.
func (m *stateMachine) continueAt(at protocol.LogPosition, voters raft.Configuration) error {
	sink, err := m.replica.snapshots.Create(1, at.Index, at.Term, voters, at.Index, nil)
	if err != nil {
		return err
	}
	m.meta = stateMeta{LogPosition: at, configuration: voters, configurationIndex: at.Index}
	m.lastApplied.Store(m.group.State.Account().Index)
	return errors.Join(snapshot.Persist(sink, nil), m.replica.stable.SetUint64([]byte(logstore.TermKey), at.Term))
}

// Apply implements raft.FSM. It cannot return an error to Raft, so after the first failure it fails the
// replica and ignores all later entries.
func (m *stateMachine) Apply(log *raft.Log) any {
	defer panics.Catch(m.replica.life.handlePanic)
	if m.applyFailed {
		return nil
	}
	if m.replica.IsDurable() {
		m.replica.disk.awaitApplyMemory(len(log.Data))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stateDropped.Load() {
		return nil // the state was discarded for a snapshot that includes this entry; see dropStateIfNeeded
	}
	m.markSeen(log.Index)
	m.applyFailed = true // cleared below, unless Apply panics or fails
	start := time.Now()
	version := m.group.State.ProtocolVersion()
	err := m.group.State.Apply(log.Index, log.Data)
	m.group.cfg.Metrics.Applies.Add(time.Since(start), 1)
	m.startChecksums()
	if err != nil {
		m.replica.life.fail(err)
		return nil
	}
	m.applyFailed = false
	if m.group.State.ProtocolVersion() != version {
		m.replica.Versions.onChange(log.Index, version)
	}
	failpoint.At("entry applied", m.group.Clock.Source)
	m.meta.Index = log.Index
	m.meta.Term = log.Term
	m.snapshotTooOld = false
	m.lastApplied.Store(log.Index)
	if m.group.isMetadata() {
		m.replica.time.observe(m.group.State.Clock(), log.Index, log.Term)
	}
	m.dropStateIfNeeded(0) // after observe, which needs the timestamp that is stored in the state
	m.keepWithinBudget()
	m.advanced.Broadcast()
	return nil
}

// markSeen is called before readers can see the effects of the log entry at index; see [Group.Seen].
func (m *stateMachine) markSeen(index uint64) {
	var cluster transport.ClusterID // none for a partition, whose indexes keep growing from one [Epoch] to the next
	if m.group.isMetadata() {
		cluster = m.replica.Cluster()
	}
	m.group.advanceSeen(cluster, index)
}

// StoreConfiguration implements raft.ConfigurationStore. It advances the state's log position to the
// configuration entry. Raft treats that entry as applied and may compact the log up to it, so snapshots
// must include it. Raft does not pass the entry's term, so StoreConfiguration reads it from the log.
func (m *stateMachine) StoreConfiguration(index uint64, configuration raft.Configuration) {
	defer panics.Catch(m.replica.life.handlePanic)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stateDropped.Load() {
		return // the incoming snapshot includes the configuration
	}
	var entry raft.Log
	if err := m.replica.log.GetLog(index, &entry); err != nil {
		m.applyFailed = true
		m.replica.life.fail(fmt.Errorf("reading configuration entry %d: %w", index, err))
		return
	}
	m.meta = stateMeta{
		Index:              index,
		Term:               entry.Term,
		configuration:      configuration.Clone(),
		configurationIndex: index,
	}
	m.replica.trigger.NotifyCommit()
}

// Snapshot implements raft.FSM.
func (m *stateMachine) Snapshot() (taken raft.FSMSnapshot, err error) {
	defer panics.CatchError(m.replica.life.handlePanic, &err)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stateDropped.Load() {
		return nil, errStateDropped
	}
	if !m.replica.IsDurable() {
		return placeholderSnapshot{}, nil
	}
	return m.replica.disk.takeSnapshot()
}

// view returns a consistent view of the state, to be sent to a follower.
func (m *stateMachine) view() (snapshot.View, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stateDropped.Load() {
		return nil, errStateDropped
	}
	stateView, err := m.group.State.View()
	if err != nil {
		return nil, err
	}
	m.replica.log.Pin(m.meta.Index)
	v := &outgoingSnapshot{View: stateView, fsm: m, meta: m.meta}
	m.outgoing.Store(v)
	m.usesLogReserve.Store(true)
	return v, nil
}

// outgoingSnapshot is a view of the state and its log position. While it is open, the log keeps the entries
// after that position.
type outgoingSnapshot struct {
	*fsm.View
	fsm  *stateMachine
	meta stateMeta
}

// Meta implements snapshot.View.
func (v *outgoingSnapshot) Meta() (index, term uint64, configuration raft.Configuration, configurationIndex uint64) {
	return v.meta.Index, v.meta.Term, v.meta.configuration.Clone(), v.meta.configurationIndex
}

// Abort implements snapshot.View. It releases the retained values immediately, because the sending
// goroutine may stay blocked on its connection for a long time.
func (v *outgoingSnapshot) Abort(err error) {
	v.View.Abort(err)
	v.finish()
}

// Close implements snapshot.View.
func (v *outgoingSnapshot) Close() {
	v.View.Close()
	v.finish()
}

func (v *outgoingSnapshot) finish() {
	v.fsm.mu.Lock()
	defer v.fsm.mu.Unlock()
	if v.fsm.outgoing.Load() == v {
		v.fsm.finishTransfer()
	}
}

// finishTransfer forgets the outgoing snapshot and unpins the log. The caller must hold m.mu.
func (m *stateMachine) finishTransfer() {
	previous := m.outgoing.Swap(nil)
	if previous != nil {
		m.replica.log.Unpin()
		m.replica.compactor.request() // which releases the log reserve
	}
}

// releaseLogReserve ends the use of [memory.Budget.LogReserve], unless a snapshot is being sent.
func (m *stateMachine) releaseLogReserve() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.usesLogReserve.Load() && m.currentTransfer() == nil {
		m.usesLogReserve.Store(false)
		m.keepWithinBudget() // watchers and views of maps may have used the reserve too
	}
}

// logAbortedTransfer reports that a snapshot transfer was aborted, because it retained the given number of bytes.
func (m *stateMachine) logAbortedTransfer(retained int64) {
	m.replica.logger.Warn("aborted snapshot transfer", "event", "snapshot_transfer_aborted",
		"bytes", retained, "error", errTransferTooSlow)
}

// currentTransfer returns the snapshot being sent, or nil.
func (m *stateMachine) currentTransfer() *outgoingSnapshot { return m.outgoing.Load() }

// retainedBytes returns the size of the overwritten values that the outgoing snapshot retains.
func (m *stateMachine) retainedBytes() int64 {
	if v := m.currentTransfer(); v != nil {
		return v.RetainedBytes()
	}
	return 0
}
