package failover

import (
	"context"
	"maps"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// pingInterval is how often the detector checks that another node is alive. It pings a node that has
	// sent nothing since the previous check.
	pingInterval = 150 * time.Millisecond
	// quorumLossTimeout is how long a leader keeps leading without contact to a majority.
	quorumLossTimeout = time.Second
)

// initialElectionBackoff is how long the first candidate of a group waits before it campaigns again.
const initialElectionBackoff = 20 * time.Millisecond

// NewPartition returns the Group for r, a replica of a partition group. firstCandidate is set if this node is about
// to campaign. The other voters hold back, to avoid a split vote.
func NewPartition(r *group.Replica, firstCandidate bool) *Group {
	g := &Group{Replica: r, role: partitionRole{}, lastElection: time.Now()}
	if firstCandidate {
		// Backdate the last election, so that this node retries after only initialElectionBackoff.
		g.lastElection = g.lastElection.Add(initialElectionBackoff - minElectionBackoff)
	}
	return g
}

// partitionRole is the [role] of a partition group, in which the detector replaces Raft's timers.
type partitionRole struct{}

// checkQuorum makes the leader step down if it cannot reach a majority.
func (p partitionRole) checkQuorum(ctx context.Context, d *Detector, g *Group) time.Duration {
	interval := pingInterval
	limit := quorumLossTimeout
	// Check two-voter groups less often: there are many, and the metadata leader detects dead nodes anyway.
	if p.isLeaderIrreplaceable(g) {
		interval = 4 * pingInterval
		limit = 2 * quorumLossTimeout
	}
	voters := g.Servers().Voters()
	alive := 0
	for _, id := range voters {
		if id == g.ID() || d.silence(ctx, id) < limit {
			alive++
		}
	}
	if alive >= quorum.Majority(len(voters)) {
		return interval
	}
	err := g.StepDown(ctx)
	if err == nil {
		d.cfg.Log.Warn("stepped down as partition leader after losing the quorum",
			"event", "leader_stepped_down", "group", g.Number())
	}
	return interval
}

// isLeaderIrreplaceable reports whether g has at most two voters. Neither voter can win an election without the other,
// so probing a silent leader is pointless. Instead, the metadata leader replaces the group with a new one (the
// partition's next epoch).
func (partitionRole) isLeaderIrreplaceable(g *Group) bool { return g.Servers().CountVoters() <= 2 }

func (partitionRole) leaderSilence(ctx context.Context, d *Detector, _ *Group, leader transport.NodeID) time.Duration {
	return d.silence(ctx, leader)
}

func (partitionRole) requestMissingState(ctx context.Context, d *Detector, g *Group, leader forward.Leader) {
	if g.HasState() {
		return
	}
	wasRequesting := g.requestingSnapshot.Swap(true)
	if wasRequesting {
		return
	}
	d.tasks.Go(func() {
		defer g.requestingSnapshot.Store(false)
		d.cfg.Peers.RequestState(ctx, g.Replica, leader.Addr)
	})
}

func (partitionRole) untilElection(g *Group) time.Duration {
	return time.Until(g.lastElection.Add(minElectionBackoff))
}

// prepareCampaign always allows the campaign, because the group may have no other possible leader.
func (partitionRole) prepareCampaign(ctx context.Context, _ *Detector, g *Group) bool {
	if !g.IsFollower() { // a defeated candidate would otherwise wait for Raft's timer
		_ = g.StepDown(ctx) // Campaign returns the same error
	}
	return true
}

// peerActivityTTL is how long the activity of a node is kept after its last check.
const peerActivityTTL = 10 * time.Minute

// peerActivity tracks the traffic from another node.
type peerActivity struct {
	frames    uint64    // frames received from the node
	lastFrame time.Time // when frames last changed
	lastCheck time.Time // when frames was last read
}

// silence returns how long a node has been silent. It pings the node if nothing has
// arrived since the previous check.
func (d *Detector) silence(ctx context.Context, id transport.NodeID) time.Duration {
	p := d.peerActivity[id]
	if p == nil {
		maps.DeleteFunc(d.peerActivity, func(_ transport.NodeID, p *peerActivity) bool {
			return time.Since(p.lastCheck) > peerActivityTTL
		})
		p = &peerActivity{lastFrame: time.Now()}
		d.peerActivity[id] = p
	}
	addr, incarnation, err := id.Split()
	if err != nil || time.Since(p.lastCheck) < pingInterval {
		return time.Since(p.lastFrame)
	}
	p.lastCheck = time.Now()
	if frames, from := d.cfg.Pool.FramesReceived(addr); frames != p.frames && from == incarnation {
		p.frames = frames
		p.lastFrame = time.Now()
	} else {
		d.tasks.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, pingInterval)
			defer cancel()
			_ = d.cfg.Pool.Ping(ctx, addr) // the response counts as a frame
		})
	}
	return time.Since(p.lastFrame)
}
