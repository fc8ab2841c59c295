package node

import (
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

// This file holds what depends on whether a node has a data directory. With one, the node remains a member while it is
// stopped, and resumes its incarnation and its replicas. Without one, it loses its Raft log and its replicas.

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

// openDir opens the data directory. It returns nil if cfg has none.
func openDir(cfg *Config) (*datadir.Dir, error) {
	if cfg.DataDir == "" {
		return nil, nil
	}
	dir, err := datadir.Open(cfg.DataDir, cfg.Name, cfg.ClusterName, cfg.Release)
	if err != nil {
		return nil, group.WithAdvice(err, cfg.DataDir)
	}
	return dir, nil
}

// partitionsPath returns the directory for partition files, or "".
func (n *Node) partitionsPath() string {
	if n.dir == nil {
		return ""
	}
	return n.dir.PartitionsPath()
}

// nextIncarnation returns the incarnation that the node should start now.
func (n *Node) nextIncarnation() (incarnation, error) {
	id, err := group.NewIdentity(n.name, n.dir)
	if err != nil {
		return incarnation{}, err
	}
	if n.dir != nil {
		n.process.Replaced.Add(n.dir.Replaced()...)
		n.process.SplitBrain.Add(n.dir.SplitBrain()...)
	} else if expected := n.process.NextIncarnation(); expected != 0 {
		id.Incarnation = expected
	}
	return incarnation{id, n.metadata.Start}, nil
}

// saveRecovery makes the state of the metadata group that of a new cluster. On error, the node stays in its previous
// cluster, unless the error is [datadir.ErrUnfinished].
func (n *Node) saveRecovery(r recovery) error {
	if n.dir == nil {
		return nil // the next replica takes over the state machine
	}
	replaced := append(n.process.Replaced.All(), r.previous)
	err := n.dir.Replace(r.Identity.Incarnation, r.Identity.Cluster(), replaced, func(dir string) error {
		return n.metadata.WriteSnapshot(dir, r.Identity, r.last, r.Voters)
	})
	n.metadata.Reset() // the next replica reads the state from the directory
	return err
}

// recoveredIncarnation is like nextIncarnation, but follows saveRecovery.
func (n *Node) recoveredIncarnation(r recovery) (incarnation, error) {
	if n.dir != nil {
		return n.nextIncarnation()
	}
	start := func(id *group.Identity, pool *rpc.Pool) (*group.Replica, error) {
		return n.metadata.StartRecovered(id, pool, r.last, r.Voters)
	}
	return incarnation{r.Identity, start}, nil
}

// lossError returns an error if entries are lost because the transfer of the replicas ended with transferErr.
func (n *Node) lossError(transferErr error) error {
	if n.dir == nil && errors.Is(transferErr, partition.ErrLastReplicas) {
		return fmt.Errorf("entries are lost: %w", transferErr)
	}
	return nil
}

// closeDir releases the data directory, if any, for other processes. If the node left its cluster, closeDir first
// empties the directory, unless the files in it are no longer the ones that this node wrote.
func (n *Node) closeDir(leftCluster bool) error {
	if n.dir == nil {
		return nil
	}
	err := n.dir.Check()
	if err == nil && leftCluster {
		err = n.dir.Clear()
	}
	return errors.Join(err, n.dir.Close())
}
