// Package failover decides when a Raft group has lost its leader, and which voter campaigns to replace it.
//
// Raft's own timers take 1 to 4 s to notice a lost leader. They cannot be shortened, or a busy process would
// trigger elections. A [Detector] instead probes a silent leader, and starts an election only if a majority of the
// voters cannot reach it either. In partition groups, it also makes a leader step down that has lost its quorum.
package failover

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// leaderSilenceTimeout is how long a leader may be silent before the voters probe it. Heartbeats are
	// 100 to 200 ms apart. It is also the minimum interval between probes.
	leaderSilenceTimeout = 300 * time.Millisecond
	// minCheckInterval is the minimum time between checks of the groups, unless the detector is woken.
	minCheckInterval = 50 * time.Millisecond
)

// Peers sends the detector's requests to other nodes.
type Peers interface {
	// Probe sends q to the voter at addr, which passes it to [Detector.ProbeLeader]. It returns the incarnation
	// that responded, and whether that voter cannot reach a leader either.
	Probe(ctx context.Context, addr string, q Probe) (from transport.Incarnation, leaderless bool, err error)
	// IsLeader reports whether the node at addr leads the group with the given number.
	IsLeader(ctx context.Context, addr string, number uint16) (bool, error)
	// RequestState requests a snapshot from the leader, if r needs one.
	RequestState(ctx context.Context, r *group.Replica, leader string)
}

// Config configures a [Detector].
type Config struct {
	// Metadata is the metadata group, which is watched from the start.
	Metadata *Group
	Peers    Peers
	// Pool shows the traffic from other nodes, and pings them.
	Pool *rpc.Pool
	// LeaderIneligible reports whether this node must not lead the metadata group.
	LeaderIneligible func() bool
	Log              hclog.Logger
	// Fail is called with the panic of a background goroutine.
	Fail func(error)
}

// A Detector notices that a group may have lost its leader, and then starts an election.
type Detector struct {
	cfg          Config
	wake         chan struct{}                      // signaled when there may be work
	peerActivity map[transport.NodeID]*peerActivity // by node; only Run accesses it
	tasks        panics.Group                       // pings and calls of replaceLeader

	mu     sync.Mutex // guards groups
	groups []*Group
}

// New returns a Detector. The caller must call [Detector.Run].
func New(cfg Config) *Detector {
	return &Detector{
		cfg:          cfg,
		wake:         make(chan struct{}, 1),
		peerActivity: make(map[transport.NodeID]*peerActivity),
		tasks:        panics.Group{Fail: cfg.Fail},
		groups:       []*Group{cfg.Metadata},
	}
}

// A Group is a Raft group whose leader the detector watches.
type Group struct {
	*group.Replica
	role              role
	rejectedCandidate atomic.Bool // this node rejected a candidate with an older log
	// replacingLeader is set while replaceLeader runs. During that time, only replaceLeader accesses the next four
	// fields. At all other times, only Run does.
	replacingLeader atomic.Bool
	nextProbe       time.Time     // earliest time of the next leader probe
	backoff         time.Duration // how long after lastElection a silent leader is not probed
	lastElection    time.Time     // when replaceLeader last finished an election
	lastCampaign    time.Time     // when it last campaigned

	requestingSnapshot atomic.Bool // requestMissingState is requesting a snapshot
}

// Watch adds a group to the detector.
func (d *Detector) Watch(g *Group) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.prune()
	d.groups = append(d.groups, g)
	d.Wake()
}

// prune removes stopped replicas. The caller must hold mu.
func (d *Detector) prune() {
	d.groups = slices.DeleteFunc(d.groups, func(g *Group) bool { return g.Context().Err() != nil })
}

// Replica returns this node's replica of a group, or nil if there is none.
func (d *Detector) Replica(number uint16) *group.Replica {
	for _, g := range d.all() {
		if g.Number() == number {
			return g.Replica
		}
	}
	return nil
}

func (d *Detector) all() []*Group {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.prune()
	return slices.Clone(d.groups)
}

// Wake makes the detector check all groups, because a leader changed or a connection broke.
func (d *Detector) Wake() { wait.Notify(d.wake) }

// RejectedStaleCandidate records that this node denied its vote to a candidate with an older log.
func (d *Detector) RejectedStaleCandidate(g *Group) {
	g.rejectedCandidate.Store(true)
	d.Wake()
}

// Run watches the leaders of all groups until ctx is done.
func (d *Detector) Run(ctx context.Context) {
	defer d.tasks.CatchAndWait()
	for ctx.Err() == nil {
		interval := time.Hour
		for _, g := range d.all() {
			if !g.replacingLeader.Load() {
				interval = min(interval, d.checkLeader(ctx, g))
			}
		}
		select {
		case <-ctx.Done():
		case <-d.wake:
		case <-time.After(max(interval, minCheckInterval)):
		}
	}
}

// checkLeader checks the leader of one group, and returns the time until the next check.
func (d *Detector) checkLeader(ctx context.Context, g *Group) time.Duration {
	rejected := g.rejectedCandidate.Swap(false) // read first: a new candidate makes Raft forget the leader
	leader, known := g.Leader()
	lost := leaderLoss{rejectedCandidate: rejected}
	isUndisputed := known && !rejected
	switch {
	case known && g.Leads(leader.Incarnation):
		return g.role.checkQuorum(ctx, d, g)
	case isUndisputed && g.HasState() && g.role.isLeaderIrreplaceable(g):
		return time.Hour
	case known:
		if failpoint.At("leader checked", g.Clock().Source) {
			d.Campaign(ctx, g) // test that an unnecessary election is harmless
		}
		g.role.requestMissingState(ctx, d, g, leader)
		lost = leaderLoss{leader: leader.ID()}
		if _, connected := d.cfg.Pool.FramesReceived(leader.Addr); connected == leader.Incarnation {
			silence := g.role.leaderSilence(ctx, d, g, lost.leader)
			remaining := max(leaderSilenceTimeout-silence, time.Until(g.lastElection.Add(g.backoff)))
			if remaining > 0 {
				return remaining
			}
		}
	case rejected:
	default:
		if remaining := g.role.untilElection(g); remaining > 0 {
			return remaining
		}
	}
	if remaining := time.Until(g.nextProbe); remaining > 0 && !rejected {
		return remaining
	}
	g.replacingLeader.Store(true)
	d.tasks.Go(func() {
		d.replaceLeader(ctx, g, lost)
		g.replacingLeader.Store(false)
		d.Wake()
	})
	return time.Hour
}
