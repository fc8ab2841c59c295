package group

import (
	"errors"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// OriginID returns the client ID under which this process submits operations. It implements
// [forward.Origin].
func (r *Replica) OriginID() uint64 { return r.origin }

// Leads reports whether leader is this replica's own incarnation. It implements [forward.Origin].
func (r *Replica) Leads(leader transport.Incarnation) bool { return leader == r.Incarnation }

// Submit passes batch to the local proposer. It implements [forward.Origin].
func (r *Replica) Submit(batch command.Batch, reject func(command.Rejection)) {
	r.Proposer.Submit(batch, reject)
}

// Pool returns the connection pool and the recipient for forwarding operations to leader. It implements
// [forward.Origin].
func (r *Replica) Pool(leader transport.Incarnation) (*rpc.Pool, rpc.Recipient) {
	return r.pool, rpc.Recipient{Incarnation: leader, Group: r.number, Kind: rpc.KindForward}
}

var errNotMember = errors.New("sender is not a cluster member")

// handleForward handles operations that another node forwarded to this one. It rejects them if the sender
// has been removed from the cluster; the sender must rejoin first.
func (r *Replica) handleForward(req *rpc.Incoming, _ bool) bool {
	if !r.role.isMember(r.raftNode, req.Sender.ID()) {
		req.Reject(rpc.Failed, errNotMember)
		return true
	}
	r.role.receive(req, r.Submit)
	return true
}
