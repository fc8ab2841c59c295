package group

import (
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/snapshot"
)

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
