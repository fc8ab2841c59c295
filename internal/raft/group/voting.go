package group

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
)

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
// than the local one, it calls [Membership.RejectedStaleCandidate].
func (v *Voting) onRejected(req *raft.RequestVoteRequest) {
	var last raft.Log
	if err := v.replica.log.GetLog(v.replica.raft.LastIndex(), &last); err != nil {
		return // the log is being compacted; leave the election to Raft's timeouts
	}
	isStale := last.Term > req.LastLogTerm || (last.Term == req.LastLogTerm && last.Index > req.LastLogIndex)
	if m := v.membership.Load(); m != nil && isStale {
		(*m).RejectedStaleCandidate()
	}
}
