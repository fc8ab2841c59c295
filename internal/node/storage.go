package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// storage holds the behavior of a node that depends on whether it has a data directory.
type storage interface {
	// directory returns the data directory, or nil.
	directory() *datadir.Dir
	// partitionsPath returns the directory for partition files, or "".
	partitionsPath() string
	// hasCheapBarriers reports whether an empty write is cheap enough to replace a read index.
	hasCheapBarriers() bool

	// next returns the incarnation that the node should start now.
	next(metadata *group.Group) (incarnation, error)
	// invalidate discards what the stopped incarnation has stored, except perhaps for its partition replicas.
	invalidate(retainPartitions bool)
	// saveRecovery makes the state in metadata that of a new cluster. On error, the node stays in its previous
	// cluster, unless the error is [datadir.ErrUnfinished].
	saveRecovery(r recovery, metadata *group.Group) error
	// afterRecovery is like next, but follows saveRecovery.
	afterRecovery(r recovery, metadata *group.Group) (incarnation, error)

	// depart prepares the cluster for the node's shutdown.
	depart(ctx context.Context, m *membership.Member) error
	// lossError returns an error if entries are lost because the transfer of the replicas ended with transferErr.
	lossError(transferErr error) error
	// close releases the storage. leftCluster is true if the node has left its cluster permanently.
	close(leftCluster bool) error
}

// An incarnation describes how to start one incarnation of the node.
type incarnation struct {
	id *group.Identity
	// start creates the metadata replica.
	start func(*group.Identity, *rpc.Pool) (*group.Replica, error)
}

// A recovery describes the new cluster that continues from this node's state.
type recovery struct {
	*membership.Recovery
	previous transport.ClusterID  // the cluster that it replaces
	last     protocol.LogPosition // the end of the state
}

// openStorage returns the storage that cfg selects.
func openStorage(cfg *Config, process *membership.Process) (storage, error) {
	if cfg.DataDir == "" {
		return memoryStorage{cfg.Name, process}, nil
	}
	dir, err := datadir.Open(cfg.DataDir, cfg.Name, cfg.ClusterName, cfg.Release)
	if err != nil {
		return nil, group.WithAdvice(err, cfg.DataDir)
	}
	return diskStorage{cfg.Name, process, dir}, nil
}

// memoryStorage is the storage of a node without a data directory. Such a node loses its Raft log and its replicas
// when it stops, and cannot resume its membership.
type memoryStorage struct {
	name    string
	process *membership.Process
}

func (memoryStorage) directory() *datadir.Dir { return nil }
func (memoryStorage) partitionsPath() string  { return "" }
func (memoryStorage) hasCheapBarriers() bool  { return true }
func (memoryStorage) invalidate(bool)         {}
func (memoryStorage) close(bool) error        { return nil }

func (s memoryStorage) next(metadata *group.Group) (incarnation, error) {
	id, err := group.NewIdentity(s.name, nil)
	if err != nil {
		return incarnation{}, err
	}
	if expected := s.process.NextIncarnation(); expected != 0 {
		id.Incarnation = expected
	}
	return incarnation{id, metadata.Start}, nil
}

// saveRecovery does nothing, because the next replica takes over the state machine.
func (memoryStorage) saveRecovery(recovery, *group.Group) error { return nil }

func (memoryStorage) afterRecovery(r recovery, metadata *group.Group) (incarnation, error) {
	start := func(id *group.Identity, pool *rpc.Pool) (*group.Replica, error) {
		return metadata.StartRecovered(id, pool, r.last, r.Voters)
	}
	return incarnation{r.Identity, start}, nil
}

func (memoryStorage) depart(ctx context.Context, m *membership.Member) error { return m.Leave(ctx) }

func (memoryStorage) lossError(transferErr error) error {
	if errors.Is(transferErr, partition.ErrLastReplicas) {
		return fmt.Errorf("entries are lost: %w", transferErr)
	}
	return nil
}

// diskStorage is the storage of a node with a data directory. Such a node remains a member while it is stopped, and
// resumes its incarnation and its replicas.
type diskStorage struct {
	name    string
	process *membership.Process
	dir     *datadir.Dir
}

func (s diskStorage) directory() *datadir.Dir          { return s.dir }
func (s diskStorage) partitionsPath() string           { return s.dir.PartitionsPath() }
func (diskStorage) hasCheapBarriers() bool             { return false }
func (s diskStorage) invalidate(retainPartitions bool) { s.dir.Invalidate(retainPartitions) }
func (diskStorage) lossError(error) error              { return nil }

func (s diskStorage) next(metadata *group.Group) (incarnation, error) {
	id, err := group.NewIdentity(s.name, s.dir)
	if err != nil {
		return incarnation{}, err
	}
	s.process.Replaced.Add(s.dir.Replaced()...)
	s.process.SplitBrain.Add(s.dir.SplitBrain()...)
	return incarnation{id, metadata.Start}, nil
}

func (s diskStorage) saveRecovery(r recovery, metadata *group.Group) error {
	replaced := append(s.process.Replaced.All(), r.previous)
	err := s.dir.Replace(r.Identity.Incarnation, r.Identity.Cluster(), replaced, func(dir string) error {
		return metadata.WriteSnapshot(dir, r.Identity, r.last, r.Voters)
	})
	metadata.Reset() // the next replica reads the state from the directory
	return err
}

func (s diskStorage) afterRecovery(_ recovery, metadata *group.Group) (incarnation, error) {
	return s.next(metadata)
}

func (diskStorage) depart(ctx context.Context, m *membership.Member) error { return m.StepDown(ctx) }

// close releases the data directory for other processes. If the node left its cluster, close first empties the
// directory, unless the files in it are no longer the ones that this node wrote.
func (s diskStorage) close(leftCluster bool) error {
	err := s.dir.Check()
	if err == nil && leftCluster {
		err = s.dir.Clear()
	}
	return errors.Join(err, s.dir.Close())
}
