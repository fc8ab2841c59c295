package group

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/snapshot"
)

// A cluster that has lost its quorum can be recovered as a new cluster, from the state of one node. That
// node stops its replica but keeps the state machine. The first replica of the new cluster starts from that
// state, as if it had installed a snapshot taken at the end of the old log.

// LastPosition returns the position of the last log entry, or that of the last applied entry if it is
// later, as it is after a snapshot is installed.
func (r *Replica) LastPosition() protocol.LogPosition { return r.fsm.lastPosition() }

// StopAndKeepState stops the replica and applies the rest of its log, because any of those entries may have
// been acknowledged. It returns the last log position.
func (g *Group) StopAndKeepState() (last protocol.LogPosition, err error) {
	r := g.takeReplica()
	if r == nil {
		return last, errors.New("no running replica")
	}
	type result struct {
		end protocol.LogPosition
		err error
	}
	finished := make(chan result, 1)
	r.stop(func() {
		last := r.LastPosition()
		finished <- result{last, errors.Join(r.applyUpTo(last.Index), r.storage.removeOlderSnapshot())}
	}, false)
	select {
	case f := <-finished:
		return f.end, f.err
	default:
		return last, errStillRunning
	}
}

// applyUpTo applies the remaining log entries up to index last. Raft must have shut down.
func (r *Replica) applyUpTo(last uint64) error {
	if !r.HasState() {
		return errStateDropped
	}
	for index := r.fsm.applied().Index + 1; index <= last; index++ {
		var entry raft.Log
		if err := r.storage.log.GetLog(index, &entry); err != nil {
			return fmt.Errorf("reading log entry %d: %w", index, err)
		}
		if entry.Type == raft.LogCommand {
			r.fsm.Apply(&entry)
		}
	}
	return r.Failure()
}

// initFromState makes an in-memory replica start from the group's current state, at the log position and
// with the voters that epoch specifies.
func (r *Replica) initFromState(epoch *Epoch) error {
	voters := raft.Configuration{Servers: epoch.Voters}
	sink, err := r.storage.snapshots.Create(1, epoch.Index, epoch.Term, voters, epoch.Index, nil)
	if err != nil {
		return err
	}
	r.fsm.meta = stateMeta{LogPosition: epoch.LogPosition, configuration: voters, configurationIndex: epoch.Index}
	r.fsm.lastApplied.Store(r.State().Account().Index)
	r.Voting.resumed = r.IsMetadata()
	return errors.Join(snapshot.Persist(sink, nil), r.storage.stable.SetUint64([]byte(logstore.TermKey), epoch.Term))
}

// WriteSnapshot writes the group's state to an empty directory, as the initial snapshot of a cluster with the
// given members. from is the last position in the old log.
func (g *Group) WriteSnapshot(dir string, id *Identity, last protocol.LogPosition, members Servers) error {
	return g.writeState(dir, id, last, raft.Configuration{Servers: members})
}

func (g *Group) writeState(dir string, id *Identity, last protocol.LogPosition, voters raft.Configuration) (err error) {
	log, err := logstore.OpenDurable(logstore.DurableConfig{
		Path:             datadir.LogPathIn(dir),
		Incarnation:      uint64(id.Incarnation),
		Create:           true,
		Limit:            g.Budget().LogLimit,
		OnFull:           func() {},
		OnFailure:        func(error) {},
		WaitDisconnected: func() bool { return false },
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	if err := errors.Join(log.SetCluster(uint64(id.Cluster())),
		log.SetUint64([]byte(logstore.TermKey), last.Term)); err != nil {
		return err
	}
	files, err := snapshot.NewFileStore(snapshot.FileStoreConfig{
		Dir:      dir,
		Cluster:  func() uint64 { return uint64(id.Cluster()) },
		Finished: log.SetSnapshotIndex,
		Timeout:  snapshotStallTimeout,
		Log:      newRaftLogger(g.cfg.Log),
	})
	if err != nil {
		return err
	}
	view, err := g.State.View()
	if err != nil {
		return err
	}
	defer view.Close()
	// The transport is only used to encode the addresses.
	sink, err := files.Create(1, last.Index, last.Term, voters, last.Index, new(raftrpc.Transport))
	if err != nil {
		return err
	}
	return snapshot.Persist(sink, view)
}
