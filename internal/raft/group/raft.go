package group

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// currentTerm returns the term that Raft has last stored.
func (r *Replica) currentTerm() uint64 { return r.term.Load() }

// IsLeader reports whether this node is the leader. It returns false as soon as a leader of a later term
// has contacted this node, even if Raft has not processed that message yet.
func (r *Replica) IsLeader() bool { return r.raft.State() == raft.Leader && !r.rpc.Superseded() }

// IsFollower reports whether Raft is in the follower state.
func (r *Replica) IsFollower() bool { return r.raft.State() == raft.Follower }

// isLeaderOf reports whether this node is the leader of term.
func (r *Replica) isLeaderOf(term uint64) bool { return r.IsLeader() && r.currentTerm() == term }

// isReplicatingTo reports whether this node is the leader of term, and follower is in its configuration.
func (r *Replica) isReplicatingTo(follower transport.NodeID, term uint64) bool {
	return r.isLeaderOf(term) && r.Servers().Contains(follower)
}

// leader returns the name and the incarnation of the current leader, or false if none is known.
func (r *Replica) leader() (name string, incarnation transport.Incarnation, ok bool) {
	address, _ := r.raft.LeaderWithID()
	if address == "" || r.rpc.Superseded() {
		return "", 0, false
	}
	name, incarnation, err := transport.NodeID(address).Split()
	return name, incarnation, err == nil // otherwise it is not the address of an imdgo node
}

// hasRemoteLeader reports whether another node is known to lead.
func (r *Replica) hasRemoteLeader() bool {
	_, incarnation, ok := r.leader()
	return ok && incarnation != r.Incarnation
}

// Servers returns the latest configuration known to this node. The caller must not modify it.
func (r *Replica) Servers() Servers {
	f := r.raft.GetConfiguration()
	if f.Error() != nil {
		return nil // cannot happen: GetConfiguration never fails
	}
	return f.Configuration().Servers
}

// Suffrage returns this node's suffrage, or false if it is not in the configuration.
func (r *Replica) Suffrage() (raft.ServerSuffrage, bool) { return r.Servers().Suffrage(r.ID()) }

// IsOnlyVoter reports whether no other node is a voter.
func (r *Replica) IsOnlyVoter() bool { return len(r.Servers().OtherVoters(r.ID())) == 0 }

// Progress holds a replica's current term, last log index and commit index.
type Progress struct{ Term, Last, Committed uint64 }

// Progress returns the replica's current progress.
func (r *Replica) Progress() Progress {
	return Progress{r.currentTerm(), r.raft.LastIndex(), r.raft.CommitIndex()}
}

// MatchIndex returns the index of the last entry that member has acknowledged to this leader, or 0 if it is
// unknown.
func (r *Replica) MatchIndex(member transport.NodeID) uint64 {
	return r.rpc.Progress.MatchIndex(member)
}

// AwaitMatchIndex waits until member has acknowledged the log up to index. It returns false if ctx is done first.
func (r *Replica) AwaitMatchIndex(ctx context.Context, member transport.NodeID, index uint64) bool {
	return r.changed.Await(ctx, func() bool { return r.MatchIndex(member) >= index })
}

// SinceContact returns the time since this node last heard from a leader, granted a vote, or was the leader
// itself.
func (r *Replica) SinceContact() time.Duration {
	return min(time.Since(r.raft.LastContact()), time.Since(r.rpc.LastHeartbeat()))
}

// quorumContact returns the last time at which a quorum responded to this node as the leader, or the zero
// time if there is none.
func (r *Replica) quorumContact() time.Time {
	servers := r.Servers()
	voters := servers.CountVoters()
	others := servers.OtherVoters(r.ID())
	if needed := voters/2 + 1 - (voters - len(others)); needed > 0 {
		return r.rpc.Progress.QuorumContact(others, needed)
	}
	if r.IsLeader() {
		return time.Now()
	}
	return time.Time{}
}

// ConfirmLeadership reports whether this node is the leader, and a quorum is still in its term. Unlike
// [Replica.HasQuorum], it needs no committed entry.
func (r *Replica) ConfirmLeadership(ctx context.Context) bool {
	term := r.currentTerm()
	return r.isLeaderOf(term) && r.confirmTerm(ctx, term)
}

// confirmTerm reports whether a quorum of voters is still in the given term. This node must be the leader
// of that term.
func (r *Replica) confirmTerm(ctx context.Context, term uint64) bool {
	servers := r.Servers()
	voters := servers.CountVoters()
	others := servers.OtherVoters(r.ID())
	confirmed := voters - len(others) // this node, if it is a voter
	needed := voters/2 + 1 - confirmed
	return r.rpc.ConfirmLeadership(ctx, others, term, needed)
}

// Bootstrap writes a new cluster's initial configuration to the local log.
func (r *Replica) Bootstrap(servers Servers) error {
	return r.raft.BootstrapCluster(raft.Configuration{Servers: servers}).Error()
}

// Campaign starts an election immediately, instead of waiting for Raft's heartbeat timeout.
func (r *Replica) Campaign(ctx context.Context) error { return r.rpc.Campaign(ctx) }

// StepDown turns a leader or candidate into a follower. Partition groups depend on it, because their Raft
// timeouts are a minute long.
func (r *Replica) StepDown(ctx context.Context) error { return r.rpc.StepDown(ctx) }

// Voting controls whether a replica takes part in elections.
type Voting struct {
	replica    *Replica
	membership atomic.Pointer[Membership] // nil until the replica runs

	enabled        atomic.Bool               // see Enable
	suspendedUntil atomic.Pointer[time.Time] // nil if voting was never suspended; see Suspend
}

// Enable allows a replica that resumed from its data directory to vote and campaign. Until then, it
// does neither.
func (v *Voting) Enable() { v.enabled.Store(true) }

// Suspend prevents this node from voting and campaigning for d.
func (v *Voting) Suspend(d time.Duration) {
	until := time.Now().Add(d)
	v.suspendedUntil.Store(&until)
}

// isSuspended reports whether this node must currently neither vote nor campaign.
func (v *Voting) isSuspended() bool {
	if v.replica.resumed && !v.enabled.Load() {
		return true
	}
	until := v.suspendedUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// intercept denies vote and pre-vote requests while voting is suspended.
func (v *Voting) intercept(message any) (raft.RPCResponse, bool) {
	if !v.isSuspended() {
		return raft.RPCResponse{}, false
	}
	header := raft.RPCHeader{ProtocolVersion: raftrpc.ProtocolVersion}
	term := v.replica.currentTerm()
	switch message.(type) {
	case *raft.RequestVoteRequest:
		return raft.RPCResponse{Response: &raft.RequestVoteResponse{RPCHeader: header, Term: term}}, true
	case *raft.RequestPreVoteRequest:
		return raft.RPCResponse{Response: &raft.RequestPreVoteResponse{RPCHeader: header, Term: term}}, true
	}
	return raft.RPCResponse{}, false
}

// onRejected is called after Raft rejected a vote request. If the candidate's log is less up to date
// than the local one, and its election may still be open, it calls [Membership.RejectedStaleCandidate].
// So if the candidate has missed a whole term, the other voters wait for their timers.
func (v *Voting) onRejected(req *raft.RequestVoteRequest) {
	var last raft.Log
	if err := v.replica.log.GetLog(v.replica.raft.LastIndex(), &last); err != nil {
		return // the log is being compacted; leave the election to Raft's timeouts
	}
	if last.Term >= req.Term {
		return // that election is over, and a campaign could disrupt a later one
	}
	isStale := last.Term > req.LastLogTerm || (last.Term == req.LastLogTerm && last.Index > req.LastLogIndex)
	if m := v.membership.Load(); m != nil && isStale {
		(*m).RejectedStaleCandidate()
	}
}
