package group

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/snapshot"
)

// A cluster that has lost its quorum can go on as another cluster, which begins with the state of
// one node. So the replica ends, and its state stays. The first replica of the other cluster goes
// on from there, as if it had a snapshot at the end of the old log.

// End returns the end of the log, or of the state if that is later.
func (r *Replica) End() protocol.LogPosition {
	r.fsm.mu.Lock()
	defer r.fsm.mu.Unlock()
	return r.fsm.end()
}

// EndKeepingState ends the replica. The state stays, and gets all entries of the log, because each
// of them may have been acknowledged. EndKeepingState returns the end of the log.
func (g *Group) EndKeepingState() (end protocol.LogPosition, err error) {
	r := g.takeReplica()
	if r == nil {
		return end, errors.New("this node is between two incarnations")
	}
	type result struct {
		end protocol.LogPosition
		err error
	}
	finished := make(chan result, 1)
	r.end(func() {
		end := r.End()
		finished <- result{end, errors.Join(r.applyUpTo(end.Index), r.removeOlderSnapshot())}
	}, false)
	select {
	case f := <-finished:
		return f.end, f.err
	default:
		return end, errors.New("the Raft node did not stop in time")
	}
}

// applyUpTo applies the entries of the log that Raft has not applied, up to an index. Raft must
// have ended.
func (r *Replica) applyUpTo(last uint64) error {
	if !r.HasState() {
		return errNoState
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
	return r.Failure()
}

// beginAt makes a replica in memory go on from the group's present state.
func (r *Replica) beginAt(from *Generation) error {
	voters := raft.Configuration{Servers: from.Voters}
	sink, err := r.snapshots.Create(1, from.Index, from.Term, voters, from.Index, nil)
	if err != nil {
		return err
	}
	r.fsm.at = stateMeta{LogPosition: from.LogPosition, configuration: voters, configurationIndex: from.Index}
	r.fsm.complete.Store(r.State().Account().Index)
	r.resumed = r.IsHome()
	return errors.Join(snapshot.Persist(sink, nil), r.stable.SetUint64([]byte(logstore.TermKey), from.Term))
}

// WriteState writes the group's state into an empty directory, as the snapshot with which a cluster
// of some nodes begins. from is the end of the former log.
func (g *Group) WriteState(dir string, id *Identity, from protocol.LogPosition, members []raft.Server) error {
	return g.writeState(dir, id, from, raft.Configuration{Servers: members})
}

func (g *Group) writeState(dir string, id *Identity, from protocol.LogPosition, voters raft.Configuration) (err error) {
	log, err := openLog(logstore.DurableConfig{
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
		log.SetUint64([]byte(logstore.TermKey), from.Term)); err != nil {
		return err
	}
	files, err := snapshot.NewFileStore(snapshot.FileStoreConfig{Dir: dir, Cluster: func() uint64 {
		return uint64(id.Cluster())
	},
		Finished: log.SetSnapshotIndex, Timeout: stallTimeout, Log: newRaftLogger(g.cfg.Log)})
	if err != nil {
		return err
	}
	view, err := g.State.View()
	if err != nil {
		return err
	}
	defer view.Close()
	// which encodes the addresses
	sink, err := files.Create(1, from.Index, from.Term, voters, from.Index, new(raftrpc.Transport))
	if err != nil {
		return err
	}
	return snapshot.Persist(sink, view)
}

// NewCluster begins an incarnation that is the first node of another cluster.
func NewCluster(name string, cluster transport.ClusterID) *Identity {
	id := &Identity{Name: name, Incarnation: transport.NewIncarnation()}
	id.SetCluster(cluster)
	return id
}
