package group

import (
	"errors"
	"runtime"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// raftLogStore wraps the log for Raft. It recovers panics, and rejects changes while the state is dropped.
//
// Rejecting appends in intercept is not enough. An append can pass that check and then wait while Raft
// receives a snapshot. If the state is dropped and the transfer fails, Raft processes the append
// afterwards.
type raftLogStore struct {
	logStore
	fsm                 *stateMachine
	shouldWithholdEntry func(*raft.Log) bool // if true, GetLog reports the entry as missing
}

// IsMonotonic implements raft.MonotonicLogStore.
func (l raftLogStore) IsMonotonic() bool {
	defer panics.Catch(l.fsm.onPanic)
	return l.logStore.IsMonotonic()
}

// GetLog implements raft.LogStore.
//
// Raft panics if it cannot read an entry that it must apply, so after a panic in the log, GetLog exits that
// goroutine. The replication goroutines get an error instead, because others wait for them.
func (l raftLogStore) GetLog(index uint64, log *raft.Log) (err error) {
	defer func() {
		if errors.As(err, new(*panics.Error)) && panics.OnStack("(*Raft).processLogs") {
			runtime.Goexit()
		}
	}()
	defer panics.CatchError(l.fsm.onPanic, &err)
	if err = l.logStore.GetLog(index, log); err == nil && l.shouldWithholdEntry(log) {
		return raft.ErrLogNotFound
	}
	return err
}

// StoreLog implements raft.LogStore.
func (l raftLogStore) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (l raftLogStore) StoreLogs(logs []*raft.Log) (err error) {
	defer panics.CatchError(l.fsm.onPanic, &err)
	if l.fsm.stateDropped.Load() {
		return errStateDropped
	}
	for _, entry := range logs {
		if entry.Type != raft.LogCommand {
			continue
		}
		if err := l.fsm.dir.RaiseProtocolVersion(command.ProtocolVersionOf(entry.Data)); err != nil {
			return err
		}
	}
	l.fsm.storage.beginAppend()
	defer func() { l.fsm.storage.endAppend(err) }()
	err = l.logStore.StoreLogs(logs)
	failpoint.At("entries stored", l.fsm.clock.Source)
	return err
}

// DeleteRange implements raft.LogStore.
func (l raftLogStore) DeleteRange(lowest, highest uint64) (err error) {
	defer panics.CatchError(l.fsm.onPanic, &err)
	if l.fsm.stateDropped.Load() {
		return errStateDropped
	}
	return l.logStore.DeleteRange(lowest, highest)
}
