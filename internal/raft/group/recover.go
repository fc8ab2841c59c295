package group

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/snapshot"
)

// A cluster that has lost its quorum can be recovered as a new cluster, from the state of one node. That
// node stops its replica but keeps the state machine. The first replica of the new cluster starts from that
// state, as if it had installed a snapshot taken at the end of the old log.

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
		finished <- result{last, errors.Join(r.applyUpTo(last.Index), r.removeOlderSnapshot())}
	}, false)
	select {
	case f := <-finished:
		return f.end, f.err
	default:
		return last, errStillRunning
	}
}

// StartRecovered is like [Group.Start], but bootstraps a new cluster from the group's in-memory state. It is for
// nodes without a data directory. last is the last position in the old log, and members is the initial
// configuration.
func (g *Group) StartRecovered(id *Identity, pool *rpc.Pool, last protocol.LogPosition,
	members Servers) (*Replica, error) {
	return g.startFromState(id, pool, Epoch{LogPosition: last, Voters: members}, true)
}

// WriteSnapshot writes the group's state to the empty directory dir, as the first snapshot of a replica that starts at
// the position last with the given members.
func (g *Group) WriteSnapshot(dir string, id *Identity, last protocol.LogPosition, members Servers) (err error) {
	log, err := logstore.OpenDurable(logstore.DurableConfig{
		Path:             datadir.LogPathIn(dir),
		Incarnation:      uint64(id.Incarnation),
		Create:           true,
		StateSize:        g.Budget().Entries,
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
	voters := raft.Configuration{Servers: members}
	// The transport is only used to encode the addresses.
	sink, err := files.Create(1, last.Index, last.Term, voters, last.Index, new(raftrpc.Transport))
	if err != nil {
		return err
	}
	return snapshot.Persist(sink, view)
}

// The following methods are for a replica whose Raft has shut down or never ran. A successor starts from its state
// and its log.

// report describes the log.
func (r *Replica) report() (placement.Report, error) {
	applied := r.fsm.applied()
	report := placement.Report{
		Committed:  applied,
		NoSnapshot: r.fsm.stateDropped.Load(),
	}
	last, err := r.log.LastIndex()
	for index := applied.Index + 1; index <= last && err == nil; index++ {
		var entry raft.Log
		err = r.log.GetLog(index, &entry)
		report.Terms = append(report.Terms, entry.Term)
	}
	return report, errors.Join(err, r.life.err())
}

// applyThrough applies the log up to the given position, which the log must contain.
func (r *Replica) applyThrough(at protocol.LogPosition) error {
	report, err := r.report()
	if err != nil {
		return err
	}
	if !report.Has(at) {
		return fmt.Errorf("%w: log is missing entry %d of term %d", ErrNoReplica, at.Index, at.Term)
	}
	return r.applyUpTo(at.Index)
}

// applyUpTo applies the remaining log entries up to index last.
func (r *Replica) applyUpTo(last uint64) error {
	if r.fsm.stateDropped.Load() {
		return errStateDropped
	}
	for index := r.fsm.applied().Index + 1; index <= last; index++ {
		var entry raft.Log
		if err := r.log.GetLog(index, &entry); err != nil {
			return fmt.Errorf("reading log entry %d: %w", index, err)
		}
		if entry.Type == raft.LogCommand {
			r.fsm.Apply(&entry)
		}
	}
	return r.life.err()
}
