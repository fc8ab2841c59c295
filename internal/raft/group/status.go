package group

import (
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// RaftStatus describes a node's current part in its cluster.
type RaftStatus struct {
	ID       string // this node's node ID; empty between incarnations and after shutdown
	Leader   string // the leader's node ID; empty if unknown
	Term     uint64
	State    raft.RaftState
	Member   bool                // the node is in the Raft configuration
	Suffrage raft.ServerSuffrage // valid only if Member is set
}

// RaftStatus returns the node's current status. Right after winning an election, Raft does not name a leader yet,
// so RaftStatus fills in this node.
func (g *Group) RaftStatus() RaftStatus {
	r := g.Replica()
	if r == nil {
		return RaftStatus{}
	}
	status := RaftStatus{ID: string(r.ID()), Term: r.currentTerm(), State: r.raft.State()}
	leader, _ := r.raft.LeaderWithID()
	status.Leader = string(leader)
	status.Suffrage, status.Member = r.Suffrage()
	if r.rpc.Superseded() {
		status.State = raft.Follower
		status.Leader = ""
	} else if status.State == raft.Leader {
		status.Leader = status.ID
	}
	return status
}

// Checkpoints returns running checksums of the applied log entries, which replicas compare to detect
// divergence, and the cluster to which the log belongs. It returns none while the group has no running
// replica.
func (g *Group) Checkpoints() (transport.ClusterID, []fsm.Checkpoint) {
	r := g.Replica()
	if r == nil {
		return 0, nil
	}
	cluster := r.Cluster()
	checkpoints := g.State.Checkpoints()
	if g.Replica() != r {
		return 0, nil // the state may already belong to the next replica
	}
	return cluster, checkpoints
}

// Usage returns the group's current memory usage. While no replica is running, the log counts as empty.
func (g *Group) Usage() Usage {
	r := g.Replica()
	if r == nil {
		return newUsage(g.State.Account(), g.Budget())
	}
	r.fsm.mu.Lock()
	defer r.fsm.mu.Unlock()
	return r.fsm.usageLocked()
}

// StateBytes returns the memory used by the cache entries, including those of an incoming snapshot.
func (g *Group) StateBytes() int64 {
	bytes := g.State.Account().Used
	if r := g.Replica(); r != nil {
		r.fsm.mu.Lock()
		defer r.fsm.mu.Unlock()
		if in := r.fsm.incoming; in != nil {
			bytes += in.account.Used
		}
	}
	return bytes
}

// LogUsage returns how much of the log budget the local replica uses, and whether it may use
// [memory.Budget.LogReserve].
func (g *Group) LogUsage() (bytes int64, usesReserve bool) {
	if r := g.Replica(); r != nil {
		return r.fsm.logBytes(), r.fsm.usesLogReserve.Load()
	}
	return 0, false
}
