package group

import (
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// Identity is one incarnation of this process. All groups of the process share it.
//
// Raft identifies a voter by its address. A process that restarts without its log has forgotten
// its votes, and a blank node grants its vote to any candidate. In a demonstration, 10 of 10
// acknowledged writes were lost in this way. So each start without a data directory is another
// incarnation: a random number that is part of the node's ServerID and ServerAddress. To the
// others it is a new node, which has to join.
type Identity struct {
	// Name is the address that other nodes dialed when the incarnation began. With a data
	// directory, the node may have moved since.
	Name        string
	Incarnation transport.Incarnation

	cluster atomic.Uint64
}

// NewIdentity begins an incarnation, or goes on with the one in the data directory. dir may be
// nil.
func NewIdentity(name string, dir *datadir.Dir) (*Identity, error) {
	id := &Identity{Name: name, Incarnation: transport.NewIncarnation()}
	if dir == nil {
		return id, nil
	}
	incarnation, cluster, born, err := dir.Identity()
	if err != nil {
		return nil, err
	}
	id.Incarnation, id.Name = incarnation, born
	id.cluster.Store(uint64(cluster))
	return id, nil
}

// Cluster returns the cluster that this incarnation belongs to, 0 if it belongs to none.
func (id *Identity) Cluster() transport.ClusterID { return transport.ClusterID(id.cluster.Load()) }

// SetCluster makes this incarnation belong to a cluster. It must not belong to another one.
func (id *Identity) SetCluster(cluster transport.ClusterID) { id.cluster.Store(uint64(cluster)) }

// Address returns the address in Raft's configuration.
func (id *Identity) Address() raft.ServerAddress { return transport.Address(id.Name, id.Incarnation) }

// ServerID returns the ID in Raft's configuration. It has the same text as the address.
func (id *Identity) ServerID() raft.ServerID { return raft.ServerID(id.Address()) }

// Server returns the entry of an incarnation in Raft's configuration.
func Server(name string, incarnation transport.Incarnation) raft.Server {
	address := transport.Address(name, incarnation)
	return raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(address), Address: address}
}
