package group

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// configChangeTimeout bounds one Raft configuration change.
const configChangeTimeout = 2 * time.Second

// isKnownServer reports whether sender belongs to the cluster. The local configuration may be stale, so a
// sender that is missing from it is checked with [Config.IsMember], which may query other nodes if mayQuery
// is set.
func (r *Replica) isKnownServer(sender transport.NodeID, mayQuery bool) bool {
	return r.Servers().Contains(sender) || r.group.cfg.IsMember == nil || r.group.cfg.IsMember(r.life.ctx, sender, mayQuery)
}

// EnableVoting allows a replica that resumed from its data directory to vote and campaign. Until then, it
// does neither.
func (r *Replica) EnableVoting() { r.mayVote.Store(true) }

// SuspendVoting prevents this node from voting and campaigning for d.
func (r *Replica) SuspendVoting(d time.Duration) {
	until := time.Now().Add(d)
	r.suspendedUntil.Store(&until)
}

// isVotingSuspended reports whether this node must currently neither vote nor campaign.
func (r *Replica) isVotingSuspended() bool {
	until := r.suspendedUntil.Load()
	return r.storage.resumed && !r.mayVote.Load() || until != nil && time.Now().Before(*until)
}

// interceptVote denies vote and pre-vote requests while voting is suspended.
func (r *Replica) interceptVote(message any) (raft.RPCResponse, bool) {
	if !r.isVotingSuspended() {
		return raft.RPCResponse{}, false
	}
	header := raft.RPCHeader{ProtocolVersion: raftrpc.ProtocolVersion}
	switch message.(type) {
	case *raft.RequestVoteRequest:
		return raft.RPCResponse{Response: &raft.RequestVoteResponse{RPCHeader: header, Term: r.currentTerm()}}, true
	case *raft.RequestPreVoteRequest:
		return raft.RPCResponse{Response: &raft.RequestPreVoteResponse{RPCHeader: header, Term: r.currentTerm()}}, true
	}
	return raft.RPCResponse{}, false
}

// onVoteRejected is called after Raft rejected a vote request. If the candidate's log is less up to date
// than the local one, it calls [Membership.RejectedStaleCandidate].
func (r *Replica) onVoteRejected(req *raft.RequestVoteRequest) {
	var last raft.Log
	if err := r.storage.log.GetLog(r.raft.LastIndex(), &last); err != nil {
		return // the log is being compacted; leave the election to Raft's timeouts
	}
	if m := r.membership.Load(); m != nil && (last.Term > req.LastLogTerm ||
		last.Term == req.LastLogTerm && last.Index > req.LastLogIndex) {
		(*m).RejectedStaleCandidate()
	}
}

// reconfigure submits a configuration change, and waits until it completes or the replica stops. It cannot
// simply wait on the future, which never resolves if Raft shuts down between committing and applying the
// change.
func (r *Replica) reconfigure(change func() raft.Future) error {
	result := make(chan error, 1)
	r.life.calls.Go(func() { result <- r.gate.submit(change) })
	select {
	case err := <-result:
		return err
	case <-r.life.ctx.Done():
		return fmt.Errorf("replica is stopping: %w", r.life.ctx.Err())
	}
}

// AddNonvoter adds a node to the configuration as a non-voter.
func (r *Replica) AddNonvoter(id transport.NodeID) error {
	err := r.reconfigure(func() raft.Future {
		return r.raft.AddNonvoter(id.RaftID(), id.RaftAddress(), 0, configChangeTimeout)
	})
	if err != nil {
		return fmt.Errorf("adding %s: %w", id, err)
	}
	return nil
}

// AddVoter promotes a member to voter.
func (r *Replica) AddVoter(id transport.NodeID) error {
	err := r.reconfigure(func() raft.Future {
		return r.raft.AddVoter(id.RaftID(), id.RaftAddress(), 0, configChangeTimeout)
	})
	if err != nil {
		return fmt.Errorf("promoting %s: %w", id, err)
	}
	return nil
}

// DemoteVoter demotes a voter to non-voter.
func (r *Replica) DemoteVoter(id transport.NodeID) error {
	err := r.reconfigure(func() raft.Future { return r.raft.DemoteVoter(id.RaftID(), 0, configChangeTimeout) })
	if err != nil {
		return fmt.Errorf("demoting %s: %w", id, err)
	}
	return nil
}

// RemoveServer removes a server from the configuration.
func (r *Replica) RemoveServer(id transport.NodeID) error {
	err := r.reconfigure(func() raft.Future { return r.raft.RemoveServer(id.RaftID(), 0, configChangeTimeout) })
	if err != nil {
		return fmt.Errorf("removing %s: %w", id, err)
	}
	return nil
}

// maxSkippedEntries is how many consecutive non-command log entries [Replica.Age] skips before it gives up.
const maxSkippedEntries = 16

// Age returns the time since the first command after index was proposed, or 0 if there is no such command.
// If the log entry at index has been compacted, Age uses the oldest command in the log.
func (r *Replica) Age(index uint64) time.Duration {
	first, err := r.storage.log.FirstIndex()
	if err != nil {
		return 0
	}
	var entry raft.Log
	for i := max(index+1, first); i <= max(index, first)+maxSkippedEntries && r.storage.log.GetLog(i, &entry) == nil; i++ {
		if entry.Type != raft.LogCommand {
			continue
		}
		if head, err := command.ReadLogEntry(entry.Data); err == nil {
			return time.Duration(max(0, r.Clock().Now()-head.Timestamp))
		}
	}
	return 0
}

// ProposeLimit makes this leader propose a new memory limit for cache entries with its next batch.
func (r *Replica) ProposeLimit(limit command.Budget) { r.proposer.ProposeLimit(limit) }

// IsLimitSettled reports whether no memory limit from [Replica.ProposeLimit] is waiting to be applied.
func (r *Replica) IsLimitSettled() bool { return r.proposer.IsLimitSettled() }

// RequestTimestamp makes this leader append a batch soon, even an empty one, so that the followers learn
// the current cluster time.
func (r *Replica) RequestTimestamp() { r.proposer.RequestTimestamp() }

// Resumed reports whether the replica started from existing state instead of an empty log.
func (r *Replica) Resumed() bool { return r.storage.resumed }

// ClockKnown reports whether the applied entries are recent enough to establish the cluster time.
func (r *Replica) ClockKnown() bool { return r.fsm.clockKnown() }

// LeaderCommitted records the commit index that the leader of term reported to this node. Log entries above
// that index were committed after this process started, so their timestamps are recent enough to set the
// local estimate of the cluster time.
func (r *Replica) LeaderCommitted(term, index uint64) { r.fsm.recordLeaderCommit(term, index) }

// HasState reports whether the state machine holds its data. It returns false after the data has been
// discarded to make room for an incoming snapshot, until a snapshot is installed.
func (r *Replica) HasState() bool { return !r.fsm.stateDropped.Load() }

// NeedsSnapshot reports whether this node needs a snapshot and is not receiving one. If so, last is the
// position of the last entry in the local log.
func (r *Replica) NeedsSnapshot() (last protocol.LogPosition, needs bool) {
	return r.fsm.needsSnapshot()
}

// JoinCluster assigns this incarnation to a cluster. With a data directory, it persists the cluster ID
// first: from then on, the cluster's members may send Raft messages to this node, and it must not forget
// its votes.
func (r *Replica) JoinCluster(cluster transport.ClusterID) error {
	if err := r.storage.setCluster(cluster); err != nil {
		return err
	}
	if r.group.cfg.Dir != nil {
		if err := r.group.cfg.Dir.Join(r.Incarnation, cluster); err != nil {
			return err
		}
	}
	r.SetCluster(cluster)
	return nil
}
