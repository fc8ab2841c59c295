package group

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// changeTimeout bounds one change of Raft's configuration.
const changeTimeout = 2 * time.Second

// Servers returns the newest configuration that this node knows. The caller must not change it.
func (r *Replica) Servers() []raft.Server {
	f := r.raft.GetConfiguration()
	if f.Error() != nil {
		return nil // cannot happen: Raft answers at once
	}
	return f.Configuration().Servers
}

// knows reports whether a server belongs to the cluster. This node may lack the latest
// configurations. So if the server is not in the newest one that it has, other nodes must know the
// server.
func (r *Replica) knows(sender raft.ServerID, mayAsk bool) bool {
	return slices.ContainsFunc(r.Servers(), func(s raft.Server) bool { return s.ID == sender }) ||
		r.group.cfg.Knows == nil || r.group.cfg.Knows(r.ctx, sender, mayAsk)
}

// Suffrage returns this node's role in the configuration, false if the node is not in it.
func (r *Replica) Suffrage() (raft.ServerSuffrage, bool) {
	id := r.ServerID()
	for _, s := range r.Servers() {
		if s.ID == id {
			return s.Suffrage, true
		}
	}
	return 0, false
}

// judgeByLog makes Raft judge a candidate by its log alone, as Raft's paper does. hashicorp/raft
// also refuses a candidate that has no vote in the voter's configuration. That configuration may be
// out of date.
//
// The schedule: of A, B and C, C has been restarted, and A leads. The new C gets its vote. The
// entry that says so is committed on A and C, and has not arrived at B. A dies. B's log is too
// short for C's vote. If B refused C, there would be no leader until A returned. If A returned
// without its data, all data would be lost.
func (r *Replica) judgeByLog(message any) {
	switch q := message.(type) {
	case *raft.RequestVoteRequest:
		q.ID = nil // Raft then skips the check
	case *raft.RequestPreVoteRequest:
		for _, s := range r.Servers() {
			if s.Suffrage == raft.Voter {
				q.ID = []byte(s.ID) // any voter will do: Raft takes the candidate from the address
			}
		}
	}
}

// MayVote lets a node that goes on from its data directory vote and stand for election. Until then,
// it does neither.
func (r *Replica) MayVote() { r.mayVote.Store(true) }

// SuspendVotes makes this node neither vote nor stand for election for some time.
func (r *Replica) SuspendVotes(d time.Duration) {
	until := time.Now().Add(d)
	r.noVoteUntil.Store(&until)
}

// suspended reports whether this node has no part in elections at the moment.
func (r *Replica) suspended() bool {
	until := r.noVoteUntil.Load()
	return r.resumed && !r.mayVote.Load() || until != nil && time.Now().Before(*until)
}

// refuseVote answers a candidate if this node has no part in elections.
func (r *Replica) refuseVote(message any) (raft.RPCResponse, bool) {
	if !r.suspended() {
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

// denied is called when Raft has refused its vote.
func (r *Replica) denied(q *raft.RequestVoteRequest) {
	var last raft.Log
	if err := r.log.GetLog(r.raft.LastIndex(), &last); err != nil {
		return // the log is being trimmed, and Raft's timers remain
	}
	if m := r.membership.Load(); m != nil && (last.Term > q.LastLogTerm ||
		last.Term == q.LastLogTerm && last.Index > q.LastLogIndex) {
		(*m).RefusedOlder()
	}
}

// IsOnlyVoter reports whether no other node has a vote.
func (r *Replica) IsOnlyVoter() bool {
	for _, s := range r.Servers() {
		if s.ID != r.ServerID() && s.Suffrage == raft.Voter {
			return false
		}
	}
	return true
}

// Bootstrap writes the first configuration of a cluster into this node's log.
func (r *Replica) Bootstrap(servers []raft.Server) error {
	return r.raft.BootstrapCluster(raft.Configuration{Servers: servers}).Error()
}

// Campaign makes this node a candidate at once. Raft would first wait for the heartbeats of a
// leader that never was.
func (r *Replica) Campaign(ctx context.Context) error { return r.rpc.Campaign(ctx) }

// StepDown makes a leader or a candidate a follower. Raft's own timers take a minute in a group
// without heartbeats.
func (r *Replica) StepDown(ctx context.Context) error { return r.rpc.StepDown(ctx) }

// reconfigure waits until Raft has changed the configuration, or this replica ends. If Raft were
// shut down after it had committed the change, and before it had applied it, Raft would never
// answer.
func (r *Replica) reconfigure(change func() raft.Future) error {
	result := make(chan error, 1)
	r.unanswered.run(func() { result <- r.gate.submit(change) })
	select {
	case err := <-result:
		return err
	case <-r.ctx.Done():
		return fmt.Errorf("this replica ends: %w", r.ctx.Err())
	}
}

// AddNonvoter adds a node without a vote.
func (r *Replica) AddNonvoter(s raft.Server) error {
	err := r.reconfigure(func() raft.Future { return r.raft.AddNonvoter(s.ID, s.Address, 0, changeTimeout) })
	if err != nil {
		return fmt.Errorf("adding %s: %w", s.ID, err)
	}
	return nil
}

// AddVoter gives a node a vote.
func (r *Replica) AddVoter(s raft.Server) error {
	err := r.reconfigure(func() raft.Future { return r.raft.AddVoter(s.ID, s.Address, 0, changeTimeout) })
	if err != nil {
		return fmt.Errorf("promoting %s: %w", s.ID, err)
	}
	return nil
}

// DemoteVoter takes the vote from a node.
func (r *Replica) DemoteVoter(id raft.ServerID) error {
	err := r.reconfigure(func() raft.Future { return r.raft.DemoteVoter(id, 0, changeTimeout) })
	if err != nil {
		return fmt.Errorf("taking the vote from %s: %w", id, err)
	}
	return nil
}

// RemoveServer removes a node.
func (r *Replica) RemoveServer(id raft.ServerID) error {
	err := r.reconfigure(func() raft.Future { return r.raft.RemoveServer(id, 0, changeTimeout) })
	if err != nil {
		return fmt.Errorf("removing %s: %w", id, err)
	}
	return nil
}

// replicates reports whether this node leads in a term, and a follower is a member.
func (r *Replica) replicates(follower raft.ServerID, term uint64) bool {
	return r.leadsIn(term) &&
		slices.ContainsFunc(r.Servers(), func(s raft.Server) bool { return s.ID == follower })
}

// Progress says how far this node's log is.
type Progress struct{ Term, Last, Committed uint64 }

// Progress returns the state of the log.
func (r *Replica) Progress() Progress {
	return Progress{r.currentTerm(), r.raft.LastIndex(), r.raft.CommitIndex()}
}

// Confirmed returns the last log entry that a member has confirmed to this leader, 0 if it is not
// known.
func (r *Replica) Confirmed(member raft.ServerID) uint64 { return r.rpc.Progress.Confirmed(member) }

// maxSkipped is the maximum number of Raft's own entries between two commands that Age looks at.
const maxSkipped = 16

// Age returns how long ago the first command after a log entry was logged, 0 if there is none. If
// the log does not go back that far, the age of the oldest command counts.
func (r *Replica) Age(index uint64) time.Duration {
	first, err := r.log.FirstIndex()
	if err != nil {
		return 0
	}
	var entry raft.Log
	for i := max(index+1, first); i <= max(index, first)+maxSkipped && r.log.GetLog(i, &entry) == nil; i++ {
		if entry.Type != raft.LogCommand {
			continue
		}
		if head, err := command.ReadLogEntry(entry.Data); err == nil {
			return time.Duration(max(0, r.Clock().Now()-head.Timestamp))
		}
	}
	return 0
}

// SinceContact returns how long ago this node has last heard from another leader, has voted for a
// candidate, or has led.
func (r *Replica) SinceContact() time.Duration {
	return min(time.Since(r.raft.LastContact()), time.Since(r.rpc.LastHeartbeat()))
}

// ProposeLimit has a memory limit logged, see [proposer.Proposer.ProposeLimit].
func (r *Replica) ProposeLimit(limit command.Budget) { r.proposer.ProposeLimit(limit) }

// IsLimitSettled reports whether no proposed limit is on its way to the state.
func (r *Replica) IsLimitSettled() bool { return r.proposer.IsLimitSettled() }

// RequestTimestamp has the leader stamp a batch soon, see [proposer.Proposer.RequestTimestamp].
func (r *Replica) RequestTimestamp() { r.proposer.RequestTimestamp() }

// Resumed reports whether this incarnation began in another process.
func (r *Replica) Resumed() bool { return r.resumed }

// ClockKnown reports whether the applied entries say what the time is now.
func (r *Replica) ClockKnown() bool { return r.fsm.clockKnown() }

// LeaderCommitted takes in what the leader of a term had committed when this node asked it.
func (r *Replica) LeaderCommitted(term, index uint64) { r.fsm.leaderCommitted(term, index) }

// HasState reports whether this node has a state. It has none while it waits for a state for which
// it has dropped its own.
func (r *Replica) HasState() bool { return !r.fsm.dropped.Load() }

// NeedsState reports whether this node has no state and is receiving none. end is the end of its
// log.
func (r *Replica) NeedsState() (end protocol.LogPosition, needs bool) { return r.fsm.needsState() }

// JoinCluster makes this incarnation belong to a cluster. If the node has a data directory, the
// cluster is on disk when JoinCluster returns. From then on members of that cluster may send Raft
// messages to this node, and the node must not forget its votes.
func (r *Replica) JoinCluster(cluster transport.ClusterID) error {
	if r.disk != nil {
		if err := r.disk.SetCluster(uint64(cluster)); err != nil {
			return err
		}
		if err := r.group.cfg.Dir.Join(r.Incarnation, cluster); err != nil {
			return err
		}
	}
	r.SetCluster(cluster)
	return nil
}
