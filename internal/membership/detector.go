package membership

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// maxSilence is how long a leader may send nothing before the voters ask after it. Its
	// heartbeats are 100 to 200 ms apart. It is also the pause after a voter has answered that the
	// leader lives.
	maxSilence = 300 * time.Millisecond
	// minLook is the minimum time between two looks at the groups, unless something has happened.
	minLook = 50 * time.Millisecond
)

// detector notices that a group may have lost its leader. Then [detector.replaceLeader] takes over.
//
// Raft's timers take 1 to 4 s for that, and cannot be shorter: a busy process would cause
// elections.
type detector struct {
	*core
	woken chan struct{}                // has a token when there may be something to do
	nodes map[raft.ServerAddress]*peer // only the goroutine of watchLeaders uses it
	tasks panics.Group                 // pings, and the replacement of leaders

	mu     sync.Mutex // guards groups
	groups []*watched
}

func newDetector(c *core) *detector {
	return &detector{
		core:   c,
		woken:  make(chan struct{}, 1),
		nodes:  make(map[raft.ServerAddress]*peer),
		tasks:  panics.Group{Fail: c.cfg.Fail},
		groups: []*watched{c.watched},
	}
}

// watched is a group whose leader this node watches.
type watched struct {
	*group.Replica
	refused atomic.Bool // this node has refused a candidate with an older log
	// replaceLeader runs; then the fields below belong to it, else to the goroutine of watchLeaders
	replacing atomic.Bool
	calm      time.Time     // until when a silent leader is not asked after
	rest      time.Duration // the length of that time after the last election
	elected   time.Time     // when replaceLeader has last ended with an election

	settling   atomic.Bool // settleGroup has a task
	clockAsked time.Time   // when a leader was last asked for a stamp; only awaitClock uses it
}

// watch adds a group to the detector.
func (d *detector) watch(w *watched) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.forget()
	d.groups = append(d.groups, w)
	wait.Notify(d.woken)
}

// forget removes the replicas that have ended. The caller holds mu.
func (d *detector) forget() {
	d.groups = slices.DeleteFunc(d.groups, func(w *watched) bool { return w.Context().Err() != nil })
}

// replica returns this node's replica of a group, nil if there is none.
func (d *detector) replica(number uint16) *group.Replica {
	for _, w := range d.all() {
		if w.Number() == number {
			return w.Replica
		}
	}
	return nil
}

func (d *detector) all() []*watched {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.forget()
	return slices.Clone(d.groups)
}

// Disconnected is called when the connection to another node has broken.
func (m *Member) Disconnected() {
	wait.Notify(m.detector.woken)
	if m.cfg.Changed != nil {
		m.cfg.Changed()
	}
}

// watchLeaders watches the leaders of all groups until ctx ends.
func (d *detector) watchLeaders(ctx context.Context) {
	defer d.tasks.End()
	for ctx.Err() == nil {
		pause := time.Hour
		for _, w := range d.all() {
			if !w.replacing.Load() {
				pause = min(pause, d.watchLeader(ctx, w))
			}
		}
		select {
		case <-ctx.Done():
		case <-d.woken:
		case <-time.After(max(pause, minLook)):
		}
	}
}

// watchLeader looks at one group, and returns the time until the next look.
func (d *detector) watchLeader(ctx context.Context, w *watched) time.Duration {
	refused := w.refused.Swap(false) // before Leader, because a new candidate makes Raft forget the leader
	leader, known := w.Leader()
	missed := missedLeader{refused: refused}
	switch {
	case known && w.Leads(leader.Incarnation):
		return d.keepMajority(ctx, w)
	case known && !refused && w.HasState() && w.isPair():
		return time.Hour
	case known:
		if failpoint.At("leader watched", w.Clock().Source) {
			d.stand(ctx, w) // a false alarm must do no harm
		}
		d.settleGroup(ctx, w, leader)
		missed = missedLeader{address: transport.Address(leader.Addr, leader.Incarnation)}
		if _, connected := d.cfg.Hub.Heard(leader.Addr); connected == leader.Incarnation {
			if left := max(maxSilence-d.silenceOf(ctx, w, missed.address),
				time.Until(w.elected.Add(w.rest))); left > 0 {
				return left
			}
		}
	case refused:
	case w.IsHome():
		return time.Hour // Raft's timers are short enough
	default:
		if left := time.Until(w.elected.Add(minRest)); left > 0 {
			return left
		}
	}
	if left := time.Until(w.calm); left > 0 && !refused {
		return left
	}
	w.replacing.Store(true)
	d.tasks.Go(func() {
		d.replaceLeader(ctx, w, missed)
		w.replacing.Store(false)
		wait.Notify(d.woken)
	})
	return time.Hour
}
