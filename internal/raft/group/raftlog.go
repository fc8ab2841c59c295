package group

import (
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
	replica *Replica
}

// IsMonotonic implements raft.MonotonicLogStore.
func (l raftLogStore) IsMonotonic() bool {
	defer panics.Catch(l.replica.life.handlePanic)
	return l.logStore.IsMonotonic()
}

// GetLog implements raft.LogStore.
//
// After a panic in the log, it cannot return an error, because Raft would panic in turn. It returns a placeholder, and
// ensures that the placeholder has no effect: the replica is disconnected, and its state and log no longer change.
// The replica also fails, so that its frozen state is not mistaken for a lost one; see [IsIncomplete].
func (l raftLogStore) GetLog(index uint64, log *raft.Log) error {
	defer panics.Catch(func(err error) {
		l.replica.life.handlePanic(err)
		l.replica.life.fail(err)
		l.replica.fsm.freeze()
		*log = l.replica.rpc.CloseForPlaceholder(index)
	})
	if err := l.logStore.GetLog(index, log); err != nil {
		return err
	}
	if l.replica.Versions.shouldWithholdEntry(log) {
		return raft.ErrLogNotFound
	}
	return nil
}

// StoreLog implements raft.LogStore.
func (l raftLogStore) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (l raftLogStore) StoreLogs(logs []*raft.Log) (err error) {
	defer panics.CatchError(l.replica.life.handlePanic, &err)
	if l.replica.fsm.stateDropped.Load() {
		return errStateDropped
	}
	for _, entry := range logs {
		if entry.Type != raft.LogCommand {
			continue
		}
		if err := l.replica.group.raiseProtocolVersion(command.ProtocolVersionOf(entry.Data)); err != nil {
			return err
		}
	}
	if l.replica.IsDurable() {
		g := l.replica.group
		g.Disk.Start()
		defer func() {
			g.cfg.Metrics.Syncs.Add(g.Disk.Stop(), 1)
			g.cfg.Metrics.Disk.Set(err)
		}()
	}
	err = l.logStore.StoreLogs(logs)
	failpoint.At("entries stored", l.replica.Clock().Source)
	return err
}

// DeleteRange implements raft.LogStore.
func (l raftLogStore) DeleteRange(lowest, highest uint64) (err error) {
	defer panics.CatchError(l.replica.life.handlePanic, &err)
	if l.replica.fsm.stateDropped.Load() {
		return errStateDropped
	}
	return l.logStore.DeleteRange(lowest, highest)
}
