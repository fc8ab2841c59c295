package membership

import (
	"context"

	"github.com/inelpandzic/imdgo/internal/membership/failover"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// The subpackages know no message types. The methods in this file send their requests.

// Probe implements [failover.Peers].
func (ps *peers) Probe(ctx context.Context, addr string, q failover.Probe) (transport.Incarnation, bool, error) {
	r, err := call(ctx, ps, addr, methodLeaderProbe,
		LeaderProbeRequest{Group: q.Group, Leader: string(q.Leader), QuorumCheckOnly: q.QuorumCheckOnly})
	return r.Incarnation, r.Granted, err
}

// IsLeader implements [failover.Peers].
func (ps *peers) IsLeader(ctx context.Context, addr string, number uint16) (bool, error) {
	r, err := call(ctx, ps, addr, methodStatus, StatusRequest{Group: number})
	return r.IsLeader, err
}

// RequestState implements [failover.Peers].
func (ps *peers) RequestState(ctx context.Context, r *group.Replica, leader string) {
	ps.ensureState(ctx, r, leader)
}
