package membership

import (
	"context"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership/failover"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// partitionGroup implements [group.Membership] for the Raft group of one epoch of a partition, whose voters never
// change. Its Raft timers are set to one minute, so the [failover.Detector] does their work instead: it starts
// elections, and checks that a leader still has a quorum.
type partitionGroup struct {
	*failover.Group
	member *Member
}

// RunPartition starts r, a replica of a partition group. If campaign is set, this node campaigns immediately.
// The other voters hold back, to avoid a split vote.
func (m *Member) RunPartition(r *group.Replica, campaign bool) {
	g := failover.NewPartition(r, campaign)
	r.Run(&partitionGroup{g, m})
	m.detector.Watch(g)
	if campaign {
		m.detector.Campaign(r.Context(), g)
	}
}

// LeaderChanged implements [group.Membership].
func (g *partitionGroup) LeaderChanged() { g.member.detector.Wake() }

// RejectedStaleCandidate implements [group.Membership].
func (g *partitionGroup) RejectedStaleCandidate() { g.member.detector.RejectedStaleCandidate(g.Group) }

// PrepareLeadership implements [group.Membership]. There is no clock to initialize, because a partition group
// uses the metadata group's time.
func (g *partitionGroup) PrepareLeadership(context.Context) bool {
	g.member.ProposePartitionLimit(g.Replica)
	return true
}

// ProposePartitionLimit proposes the memory limit of a partition group if this node leads it. The limit is the same on
// all replicas.
func (m *Member) ProposePartitionLimit(r *group.Replica) {
	b := r.Budget()
	// No member's budget determines this limit, but an empty Member would mean that there is no limit yet.
	limit := b.Restrict(command.Budget{Member: "all", Bytes: b.Entries})
	if r.IsLeader() && (!r.Proposer.IsLimitSettled() || r.State().Budget() != limit) {
		r.Proposer.ProposeLimit(limit)
	}
}

// FirstVersion implements [group.Membership].
func (g *partitionGroup) FirstVersion() uint64 { return g.member.firstVersion(g.State()) }

// Lead implements [group.Membership]. The leader of a partition has no members to manage.
func (g *partitionGroup) Lead(context.Context) {}

// ReportReads implements [group.Membership].
func (g *partitionGroup) ReportReads(ctx context.Context, reads []byte) {
	g.member.peers.reportReads(ctx, g.Replica, reads)
}
