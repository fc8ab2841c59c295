package group

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// A raftNode is a raft.Raft together with its transport. It reports what depends on both: who leads, in which
// term, and how far the followers have come.
//
// Raft depends on the replica's storage and state machine, which in turn use the raftNode. It is therefore created
// empty, and only currentTerm may be called until Raft starts.
type raftNode struct {
	self *Identity
	raft *raft.Raft
	rpc  *raftrpc.Transport
	term atomic.Uint64 // written by stableStore, because raft 1.7.1 does not expose it
	// changed is broadcast when this node's term, its Raft state or its leader changes, when a follower acknowledges
	// entries, and when a request leaves the [logGate].
	changed wait.Signal
}

// start starts Raft on the transport in n.rpc.
func (n *raftNode) start(config *raft.Config, m *stateMachine, log raft.LogStore) (err error) {
	n.raft, err = raft.NewRaft(config, m, log, m.storage.stable, m.storage.snapshots, n.rpc)
	if err != nil {
		return err
	}
	// Raft calls the filter right after each change of its state, whereas it may drop what it sends to a channel.
	n.raft.RegisterObserver(raft.NewObserver(nil, false, func(*raft.Observation) bool {
		defer panics.Catch(m.onPanic)
		n.changed.Broadcast()
		return false
	}))
	return nil
}

// currentTerm returns the term that Raft has last stored.
func (n *raftNode) currentTerm() uint64 { return n.term.Load() }

// IsLeader reports whether this node is the leader. It returns false as soon as a leader of a later term
// has contacted this node, even if Raft has not processed that message yet.
func (n *raftNode) IsLeader() bool { return n.raft.State() == raft.Leader && !n.rpc.Superseded() }

// IsFollower reports whether Raft is in the follower state.
func (n *raftNode) IsFollower() bool { return n.raft.State() == raft.Follower }

// isLeaderOf reports whether this node is the leader of term.
func (n *raftNode) isLeaderOf(term uint64) bool { return n.IsLeader() && n.currentTerm() == term }

// isReplicatingTo reports whether this node is the leader of term, and follower is in its configuration.
func (n *raftNode) isReplicatingTo(follower transport.NodeID, term uint64) bool {
	return n.isLeaderOf(term) && n.Servers().Contains(follower)
}

// leader returns the name and the incarnation of the current leader, or false if none is known.
func (n *raftNode) leader() (name string, incarnation transport.Incarnation, ok bool) {
	address, _ := n.raft.LeaderWithID()
	if address == "" || n.rpc.Superseded() {
		return "", 0, false
	}
	name, incarnation, err := transport.NodeID(address).Split()
	return name, incarnation, err == nil // otherwise it is not the address of an imdgo node
}

// hasRemoteLeader reports whether another node is known to lead.
func (n *raftNode) hasRemoteLeader() bool {
	_, incarnation, ok := n.leader()
	return ok && incarnation != n.self.Incarnation
}

// Servers returns the latest configuration known to this node. The caller must not modify it.
func (n *raftNode) Servers() Servers {
	f := n.raft.GetConfiguration()
	if f.Error() != nil {
		return nil // cannot happen: GetConfiguration never fails
	}
	return f.Configuration().Servers
}

// Suffrage returns this node's suffrage, or false if it is not in the configuration.
func (n *raftNode) Suffrage() (raft.ServerSuffrage, bool) { return n.Servers().Suffrage(n.self.ID()) }

// IsOnlyVoter reports whether no other node is a voter.
func (n *raftNode) IsOnlyVoter() bool { return len(n.Servers().OtherVoters(n.self.ID())) == 0 }

// Progress holds a replica's current term, last log index and commit index.
type Progress struct{ Term, Last, Committed uint64 }

// Progress returns the replica's current progress.
func (n *raftNode) Progress() Progress {
	return Progress{n.currentTerm(), n.raft.LastIndex(), n.raft.CommitIndex()}
}

// MatchIndex returns the index of the last entry that member has acknowledged to this leader, or 0 if it is
// unknown.
func (n *raftNode) MatchIndex(member transport.NodeID) uint64 {
	return n.rpc.Progress.MatchIndex(member)
}

// AwaitMatchIndex waits until member has acknowledged the log up to index. It returns false if ctx is done first.
func (n *raftNode) AwaitMatchIndex(ctx context.Context, member transport.NodeID, index uint64) bool {
	return n.changed.Await(ctx, func() bool { return n.MatchIndex(member) >= index })
}

// SinceContact returns the time since this node last heard from a leader, granted a vote, or was the leader
// itself.
func (n *raftNode) SinceContact() time.Duration {
	return min(time.Since(n.raft.LastContact()), time.Since(n.rpc.LastHeartbeat()))
}

// quorumContact returns the last time at which a quorum responded to this node as the leader, or the zero
// time if there is none.
func (n *raftNode) quorumContact() time.Time {
	servers := n.Servers()
	voters := servers.CountVoters()
	others := servers.OtherVoters(n.self.ID())
	if needed := voters/2 + 1 - (voters - len(others)); needed > 0 {
		return n.rpc.Progress.QuorumContact(others, needed)
	}
	if n.IsLeader() {
		return time.Now()
	}
	return time.Time{}
}

// confirmTerm reports whether a quorum of voters is still in the given term. This node must be the leader
// of that term.
func (n *raftNode) confirmTerm(ctx context.Context, term uint64) bool {
	servers := n.Servers()
	voters := servers.CountVoters()
	others := servers.OtherVoters(n.self.ID())
	confirmed := voters - len(others) // this node, if it is a voter
	needed := voters/2 + 1 - confirmed
	return n.rpc.ConfirmLeadership(ctx, others, term, needed)
}

// awaitReplication waits until the given followers have acknowledged the whole log, this node no longer leads, or ctx
// is done.
func (n *raftNode) awaitReplication(ctx context.Context, followers []transport.NodeID) {
	for _, id := range followers {
		if id != n.self.ID() {
			n.changed.Await(ctx, func() bool { return !n.IsLeader() || n.MatchIndex(id) >= n.raft.LastIndex() })
		}
	}
}

// Bootstrap writes a new cluster's initial configuration to the local log.
func (n *raftNode) Bootstrap(servers Servers) error {
	return n.raft.BootstrapCluster(raft.Configuration{Servers: servers}).Error()
}

// Campaign starts an election immediately, instead of waiting for Raft's heartbeat timeout.
func (n *raftNode) Campaign(ctx context.Context) error { return n.rpc.Campaign(ctx) }

// StepDown turns a leader or candidate into a follower. Partition groups depend on it, because their Raft
// timeouts are a minute long.
func (n *raftNode) StepDown(ctx context.Context) error { return n.rpc.StepDown(ctx) }
