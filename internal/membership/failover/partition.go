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
	g := &Group{Replica: r, lastElection: time.Now()}
	if firstCandidate {
		// Backdate the last election, so that this node retries after only initialElectionBackoff.
		g.lastElection = g.lastElection.Add(initialElectionBackoff - minElectionBackoff)
	}
	return g
}

// isTwoVoterPartition reports whether g is a partition group with at most two voters. Neither voter can win an election
// without the other, so probing a silent leader is pointless. Instead, the metadata leader replaces the
// group with a new one (the partition's next epoch).
func (g *Group) isTwoVoterPartition() bool { return !g.IsMetadata() && g.Servers().CountVoters() <= 2 }

// requestMissingState requests a snapshot for a partition replica without state. Package membership does the same
// for the metadata group.
func (d *Detector) requestMissingState(ctx context.Context, g *Group, leader forward.Leader) {
	if g.IsMetadata() || g.HasState() || g.requestingSnapshot.Swap(true) {
		return
	}
	d.tasks.Go(func() {
		defer g.requestingSnapshot.Store(false)
		d.cfg.Peers.RequestState(ctx, g.Replica, leader.Addr)
	})
}

// peerActivityTTL is how long the activity of a node is kept after its last check.
const peerActivityTTL = 10 * time.Minute

// peerActivity tracks the traffic from another node.
type peerActivity struct {
	frames    uint64    // frames received from the node
	lastFrame time.Time // when frames last changed
	lastCheck time.Time // when frames was last read
}

// leaderSilence returns how long a group's leader has been silent.
func (d *Detector) leaderSilence(ctx context.Context, g *Group, leader transport.NodeID) time.Duration {
	if g.IsMetadata() {
		return g.SinceContact()
	}
	return d.silence(ctx, leader)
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

// checkQuorum makes the leader of a partition group step down if it cannot reach a majority, and returns
// the time until the next check. The metadata group relies on Raft's timers for this.
func (d *Detector) checkQuorum(ctx context.Context, g *Group) time.Duration {
	if g.IsMetadata() {
		return time.Hour
	}
	interval := pingInterval
	limit := quorumLossTimeout
	// Check two-voter groups less often: there are many, and the metadata leader detects dead nodes anyway.
	if g.isTwoVoterPartition() {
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
	if alive < quorum.Majority(len(voters)) && g.StepDown(ctx) == nil {
		d.cfg.Log.Warn("stepped down as partition leader after losing the quorum",
			"event", "leader_stepped_down", "group", g.Number())
	}
	return interval
}
