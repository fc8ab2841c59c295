package failover

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// A role holds the steps in which the detector treats the metadata group and a partition group differently.
type role interface {
	// checkQuorum is called while this node leads g, and returns the time until the next check.
	checkQuorum(ctx context.Context, d *Detector, g *Group) time.Duration
	// isLeaderIrreplaceable reports whether no election could replace a lost leader.
	isLeaderIrreplaceable(g *Group) bool
	// leaderSilence returns how long the leader has been silent.
	leaderSilence(ctx context.Context, d *Detector, g *Group, leader transport.NodeID) time.Duration
	// requestMissingState requests a snapshot if the replica has no state.
	requestMissingState(ctx context.Context, d *Detector, g *Group, leader forward.Leader)
	// untilElection returns how long the detector leaves a group without a known leader alone.
	untilElection(g *Group) time.Duration
	// prepareCampaign is called before this node campaigns, and reports whether it may.
	prepareCampaign(ctx context.Context, d *Detector, g *Group) bool
}

// NewMetadata returns the Group for r, a replica of the metadata group.
func NewMetadata(r *group.Replica) *Group { return &Group{Replica: r, role: metadataRole{}} }

// metadataRole is the [role] of the metadata group, in which Raft's heartbeats and timers do most of the work.
type metadataRole struct{}

func (metadataRole) checkQuorum(context.Context, *Detector, *Group) time.Duration { return time.Hour }
func (metadataRole) isLeaderIrreplaceable(*Group) bool                            { return false }
func (metadataRole) untilElection(*Group) time.Duration                           { return time.Hour }

func (metadataRole) leaderSilence(_ context.Context, _ *Detector, g *Group, _ transport.NodeID) time.Duration {
	return g.SinceContact()
}

// requestMissingState leaves the request to package membership.
func (metadataRole) requestMissingState(context.Context, *Detector, *Group, forward.Leader) {}

func (metadataRole) prepareCampaign(_ context.Context, d *Detector, _ *Group) bool {
	return !d.cfg.LeaderIneligible()
}
