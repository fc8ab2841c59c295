package group

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/snapshot"
)

// Apply implements raft.FSM. Raft takes no error from it. So after the first error nothing more is
// applied, and the node stops.
func (m *stateMachine) Apply(log *raft.Log) any {
	defer panics.Catch(m.fail)
	if m.broken {
		return nil
	}
	m.awaitSnapshot(len(log.Data))
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dropped.Load() {
		return nil // the state that is being received has the entry, see dropIfNeeded
	}
	m.show(log.Index)
	m.broken = true // also after a panic
	began, level := time.Now(), m.state.Level()
	err := m.state.Apply(log.Index, log.Data)
	m.measure.Applies.Add(time.Since(began), 1)
	if err != nil {
		m.failed(err)
		return nil
	}
	m.broken = false
	if m.state.Level() != level {
		m.levelChanged(log.Index, level)
	}
	failpoint.At("entry applied", m.clock.Source)
	m.at.Index, m.at.Term, m.tooOld = log.Index, log.Term, false
	m.complete.Store(log.Index)
	m.setClock(m.state.Clock(), log.Index, log.Term)
	m.dropIfNeeded(0) // after the rest: it may drop the state, and the state's clock
	m.keepWithinBudget()
	if m.budgetLowered.Load() && m.ctx.Err() == nil {
		m.trim() // this entry may have evicted enough for a smaller snapshot
	}
	m.arrival.notify()
	return nil
}

// setClock sets the clock by a stamp that has been applied.
//
// While this node catches up, stamps may be as old as the log is long, see isRecent. If reads were
// judged by them, expired entries would be visible. In memory, such stamps only say what the time
// is at least. With a data directory, they say nothing: the node may have been away for longer than
// the log reaches back.
func (m *stateMachine) setClock(stamp int64, index, term uint64) {
	switch {
	case m.sharesClock:
	case !m.isRecent(index, term):
		if !m.durable {
			m.clock.RaiseFloor(stamp)
		}
	case term == m.term():
		m.reportAhead(stamp)
		m.clock.Applied(stamp)
	default:
		m.clock.AppliedLate(stamp)
	}
}

// maxAhead is by how much a stamp may be ahead of this node's clock without a warning.
const maxAhead = time.Minute

// reportAhead warns if the leader's time is far ahead of this node's clock. All nodes must go by
// the stamps of the leader, also if its clock has a fault.
func (m *stateMachine) reportAhead(stamp int64) {
	if ahead := time.Duration(stamp - m.clock.Now()); m.clock.Known() && ahead > maxAhead {
		m.logger.Warn("the time of the leader is ahead of this node's clock, so entries expire early",
			"event", "leader_clock_ahead", "offset", ahead)
	}
}

// isRecent reports whether an entry was logged after this process had started. Such an entry comes
// from the leader that this node has asked since, and was not committed then. All entries after
// the first recent one are recent.
func (m *stateMachine) isRecent(index, term uint64) bool {
	if m.current.Load() {
		return true
	}
	asked := m.asked.Load()
	if asked == nil || m.isOld(asked) || term != asked.Term || term != m.term() || index <= asked.Index {
		return false
	}
	m.current.Store(true)
	return true
}

// StoreConfiguration implements raft.ConfigurationStore. Raft counts a configuration as applied,
// and trims its log up to it. So a snapshot has to include it. Raft does not pass its term, but
// the log has it.
func (m *stateMachine) StoreConfiguration(index uint64, configuration raft.Configuration) {
	defer panics.Catch(m.fail)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dropped.Load() {
		return // the state that is being received has the configuration
	}
	var entry raft.Log
	if err := m.log.GetLog(index, &entry); err != nil {
		m.broken = true
		m.failed(fmt.Errorf("looking up the configuration at %d: %w", index, err))
		return
	}
	m.at = stateMeta{
		LogPosition:        protocol.LogPosition{Index: index, Term: entry.Term},
		configuration:      configuration.Clone(),
		configurationIndex: index,
	}
	m.reconfigured()
}

// Snapshot implements raft.FSM. In memory the snapshot is a mark, see snapshot.MemoryStore. On disk
// it is the present state.
func (m *stateMachine) Snapshot() (taken raft.FSMSnapshot, err error) {
	defer panics.Return(m.fail, &err)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dropped.Load() {
		return nil, errNoState
	}
	if !m.durable {
		return mark{}, nil
	}
	c, err := m.state.View()
	if err != nil {
		return nil, err
	}
	// Raft's Shutdown can deadlock with a snapshot that is being taken. So the snapshot ends
	// first.
	return &diskSnapshot{c, m.fail, panics.AfterEnd(m.failed, m.ctx, func() { c.Abort(m.ctx.Err()) })}, nil
}

// diskSnapshot is a snapshot that is written to disk. Meanwhile, old values of entries that change
// stay in memory. Raft knows the position of the snapshot.
type diskSnapshot struct {
	cut  *fsm.View
	fail func(error)
	stop func() bool
}

// Persist implements raft.FSMSnapshot.
func (s *diskSnapshot) Persist(sink raft.SnapshotSink) (err error) {
	defer panics.Return(s.fail, &err)
	return snapshot.Persist(sink, s.cut)
}

// Release implements raft.FSMSnapshot.
func (s *diskSnapshot) Release() {
	defer panics.Catch(s.fail)
	s.stop()
	s.cut.Close()
}

// mark is a snapshot without data.
type mark struct{}

// Persist implements raft.FSMSnapshot.
func (mark) Persist(sink raft.SnapshotSink) error { return snapshot.Persist(sink, nil) }

// Release implements raft.FSMSnapshot.
func (mark) Release() {}

// adopt replaces the state with one that has arrived. It returns the last entry in the new state.
func (m *stateMachine) adopt(s *incoming) (last uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	// not s.at.index: on disk, the state may end with an entry of Raft, which no replica applies
	last = s.builder.Account().Index
	m.show(last)
	m.state.Adopt(s.builder)
	m.levels.since.Store(m.state.Clock())
	m.complete.Store(last)
	m.at = s.at
	m.incoming = nil
	m.dropped.Store(false)
	return last
}

// Restore implements raft.FSM. The state was built while it arrived, so nothing can fail any more.
// Until Restore returns, readers see the old state, or none.
func (m *stateMachine) Restore(rc io.ReadCloser) (err error) {
	defer panics.Return(m.fail, &err)
	in, ok := m.store.Received()
	if !ok {
		return errors.Join(errors.New("restoring a snapshot that was not received"), rc.Close())
	}
	s := in.(*incoming) // every received state was made by receive
	failpoint.At("state received", m.clock.Source)
	last := m.adopt(s)
	m.arrival.notify()
	m.restored()
	if !m.sharesClock {
		m.logger.Info("this node has received all entries", "event", "snapshot_installed", "index", last)
	}
	return rc.Close()
}
