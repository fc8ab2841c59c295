package group

import (
	"sync"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// An Identity names one incarnation of this node: a period during which the node keeps its Raft log and
// votes. All groups of the process share it.
//
// Raft identifies a voter by its address, but a process that restarts without its log has forgotten its
// votes, and grants its vote to any candidate. That can lose acknowledged writes.
// To prevent this, each start without a data directory creates a new incarnation, identified by a random
// number that is part of the node's ID. To the other members it is a new node, which must join the cluster.
type Identity struct {
	// Name is the node's advertised address.
	Name        string
	Incarnation transport.Incarnation

	cluster atomic.Uint64
	joinID  sync.Once // sets nodeID
	nodeID  transport.NodeID
}

// NewIdentity returns the identity stored in dir, or a new one if dir is nil.
func NewIdentity(name string, dir *datadir.Dir) (*Identity, error) {
	id := &Identity{Name: name, Incarnation: transport.NewIncarnation()}
	if dir == nil {
		return id, nil
	}
	incarnation, cluster, err := dir.Identity()
	if err != nil {
		return nil, err
	}
	id.Incarnation = incarnation
	id.cluster.Store(uint64(cluster))
	return id, nil
}

// Cluster returns the cluster that this incarnation belongs to, or 0 if there is none.
func (id *Identity) Cluster() transport.ClusterID { return transport.ClusterID(id.cluster.Load()) }

// SetCluster assigns this incarnation to a cluster. It must not already belong to a different one.
func (id *Identity) SetCluster(cluster transport.ClusterID) { id.cluster.Store(uint64(cluster)) }

// ID returns the node ID of this incarnation. Name and Incarnation must not change afterwards.
func (id *Identity) ID() transport.NodeID {
	id.joinID.Do(func() { id.nodeID = transport.NewNodeID(id.Name, id.Incarnation) })
	return id.nodeID
}
