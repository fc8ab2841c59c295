package group

import (
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// Role is a node's role in its cluster at one moment.
type Role struct {
	ID       string // the server ID of this incarnation, "" between two incarnations and at the end
	Leader   string // the server ID of the leader, "" if none is known
	Term     uint64
	State    raft.RaftState
	Member   bool // the node is in the configuration
	Suffrage raft.ServerSuffrage
}

// Role returns the present role. When this node has just won an election, Raft names no leader
// yet. Then the leader is this node.
func (g *Group) Role() Role {
	r := g.Replica()
	if r == nil {
		return Role{}
	}
	role := Role{ID: string(r.ServerID()), Term: r.currentTerm(), State: r.raft.State()}
	leader, _ := r.raft.LeaderWithID()
	role.Leader = string(leader)
	role.Suffrage, role.Member = r.Suffrage()
	if r.rpc.Superseded() {
		role.State, role.Leader = raft.Follower, ""
	} else if role.State == raft.Leader {
		role.Leader = role.ID
	}
	return role
}

// Checkpoints returns the checkpoints of the applied log, and the cluster to which that log belongs.
// There are none while the group has no running replica.
func (g *Group) Checkpoints() (transport.ClusterID, []fsm.Checkpoint) {
	r := g.Replica()
	if r == nil {
		return 0, nil
	}
	cluster, checkpoints := r.Cluster(), g.State.Checkpoints()
	if g.Replica() != r {
		return 0, nil // the state may already belong to the next replica
	}
	return cluster, checkpoints
}

// Queued returns the number of operations that wait for the next log entries of this leader.
func (r *Replica) Queued() int { return r.proposer.Waiting() }

// Balance returns the figures of this moment. Between two incarnations there is no log.
func (g *Group) Balance() Balance {
	r := g.Replica()
	if r == nil {
		return newBalance(g.State.Account(), g.Budget())
	}
	r.fsm.mu.Lock()
	defer r.fsm.mu.Unlock()
	return r.fsm.balance()
}
