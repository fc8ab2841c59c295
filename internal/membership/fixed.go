package membership

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// pingPause is the time between two looks whether another node lives. If nothing has arrived
	// since, it gets a ping.
	pingPause = 150 * time.Millisecond
	// maxMinority is how long a leader goes on without a majority.
	maxMinority = time.Second
)

// fixed is the membership of a group whose voters never change. It implements [group.Membership].
// Raft's timers are a minute in such a group, so the detector also looks after its voters.
type fixed struct {
	*watched
	member *Member
}

// firstRest is how long a voter waits after its first election, until it stands again.
const firstRest = 20 * time.Millisecond

// RunFixed makes a replica of a group with fixed voters work. If stands is set, this node stands
// for election at once. The other voters give it time, because two candidates split the votes.
func (m *Member) RunFixed(r *group.Replica, stands bool) {
	f := &fixed{&watched{Replica: r, elected: time.Now()}, m}
	if stands {
		f.elected = f.elected.Add(firstRest - minRest)
	}
	r.Run(f)
	m.detector.watch(f.watched)
	if stands {
		m.detector.stand(r.Context(), f.watched)
	}
}

// LeaderChanged implements [group.Membership].
func (f *fixed) LeaderChanged() { wait.Notify(f.member.detector.woken) }

// isPair reports whether a group has at most two voters. Neither of them can go on without the
// other, so there is nothing to find out: the home leader begins the next generation.
func (w *watched) isPair() bool {
	voters := 0
	for _, s := range w.Servers() {
		if s.Suffrage == raft.Voter {
			voters++
		}
	}
	return !w.IsHome() && voters <= 2
}

// RefusedOlder implements [group.Membership].
func (f *fixed) RefusedOlder() {
	f.refused.Store(true)
	wait.Notify(f.member.detector.woken)
}

// BeginLeadership implements [group.Membership]. The group goes by the time of the home group.
func (f *fixed) BeginLeadership(context.Context) bool {
	f.member.LimitFixed(f.Replica)
	return true
}

// LimitFixed has the memory budget of a group logged, if this node leads the group. All members
// have the same one.
func (m *Member) LimitFixed(r *group.Replica) {
	b := r.Budget()
	limit := b.Restrict(command.Budget{Member: "all", Bytes: b.Entries})
	if r.IsLeader() && (!r.IsLimitSettled() || r.State().Budget() != limit) {
		r.ProposeLimit(limit)
	}
}

// FirstVersion implements [group.Membership].
func (f *fixed) FirstVersion() uint64 { return f.member.firstVersion(f.State()) }

// Lead implements [group.Membership].
func (f *fixed) Lead(context.Context) {}

// ReportReads implements [group.Membership].
func (f *fixed) ReportReads(ctx context.Context, reads []byte) {
	f.member.peers.reportReads(ctx, f.Replica, reads)
}

// settleGroup sees that this node has the state of a group. [Member.Run] does so for the home
// group.
func (d *detector) settleGroup(ctx context.Context, w *watched, leader forward.Leader) {
	if w.IsHome() || w.HasState() || w.settling.Swap(true) {
		return
	}
	d.tasks.Go(func() {
		defer w.settling.Store(false)
		d.peers.awaitState(ctx, w.Replica, leader.Addr)
	})
}

// peer is another node as the detector sees it.
type peer struct {
	frames uint64    // that have arrived from the node
	heard  time.Time // when that number has last changed
	looked time.Time // when it was last looked at
}

// silenceOf returns how long the leader of a group has been silent.
func (d *detector) silenceOf(ctx context.Context, w *watched, leader raft.ServerAddress) time.Duration {
	if w.IsHome() {
		return w.SinceContact()
	}
	return d.silence(ctx, leader)
}

// silence returns how long nothing has arrived from an incarnation of a node. If nothing has
// arrived since the last look, the node gets a ping.
func (d *detector) silence(ctx context.Context, address raft.ServerAddress) time.Duration {
	p := d.nodes[address]
	if p == nil {
		p = &peer{heard: time.Now()}
		d.nodes[address] = p
	}
	addr, incarnation, err := transport.SplitAddress(address)
	if err != nil || time.Since(p.looked) < pingPause {
		return time.Since(p.heard)
	}
	p.looked = time.Now()
	if frames, from := d.cfg.Hub.Heard(addr); frames != p.frames && from == incarnation {
		p.frames, p.heard = frames, time.Now()
	} else {
		d.tasks.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, pingPause)
			defer cancel()
			_ = d.cfg.Hub.Ping(ctx, addr) // the answer is another frame
		})
	}
	return time.Since(p.heard)
}

// keepMajority makes the leader of a group give up if it does not reach a majority. It returns the
// time until the next look. In the home group, Raft's timers are short enough for that.
func (d *detector) keepMajority(ctx context.Context, w *watched) time.Duration {
	if w.IsHome() {
		return time.Hour
	}
	pause, limit := pingPause, maxMinority
	if w.isPair() { // such groups are many, and the home leader notices a dead node by itself
		pause, limit = 4*pingPause, 2*maxMinority
	}
	voters, alive := 0, 0
	for _, s := range w.Servers() {
		if s.Suffrage != raft.Voter {
			continue
		}
		if voters++; s.ID == w.ServerID() || d.silence(ctx, s.Address) < limit {
			alive++
		}
	}
	if alive < quorum.Majority(voters) && w.StepDown(ctx) == nil {
		d.cfg.Log.Warn("this node has given up the leadership of a group, because it does not reach a majority",
			"event", "leader_stepped_down", "group", w.Number())
	}
	return pause
}
