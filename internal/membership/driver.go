package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/clocksync"
	"github.com/inelpandzic/imdgo/internal/membership/failover"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

var errEnter = errors.New("recording the cluster")

// machine guards the state machine of one incarnation.
type machine struct {
	mu     sync.Mutex // guards state
	state  *lifecycle.Machine
	status atomic.Pointer[lifecycle.Status] // as of the last step
}

// newMachine returns the machine of the process's next incarnation.
func (p *Process) newMachine(cfg lifecycle.Config) *machine {
	previous := cmp.Or(p.machine.Load(), new(machine))
	previous.mu.Lock()
	defer previous.mu.Unlock()
	m := &machine{state: lifecycle.New(time.Now(), cfg, previous.state)}
	m.publish()
	p.machine.Store(m)
	return m
}

func (m *machine) publish() {
	status := m.state.Status()
	m.status.Store(&status)
}

// driver runs a [lifecycle.Machine]: it turns what happens into events, and performs the actions. It makes no
// decision of its own.
type driver struct {
	*local
	peers    *peers
	health   *health.Tracker
	clock    *clocksync.Syncer
	detector *failover.Detector

	forced         chan chan error // passes an operator's recovery to run, which sends back any objection
	addressChecked atomic.Bool     // the first check for a duplicate address has completed

	// bootstrapProtocol is the highest protocol version that all initial members support. It is 0 unless this
	// node bootstrapped the cluster.
	bootstrapProtocol atomic.Uint32
	// mustCheckRole is set if [Member.CheckRole] must query the leader even though this node is a voter,
	// because the node just joined or the last check failed.
	mustCheckRole atomic.Bool
	// joinedAt is when this incarnation last requested to join, or nil.
	joinedAt atomic.Pointer[time.Time]

	search     atomic.Pointer[lifecycle.Searching] // see [Member.SearchStatus]
	rejection  atomic.Pointer[string]              // see [Member.Rejection]
	lostQuorum atomic.Pointer[LostQuorum]

	recovery        *Recovery // set once the machine has decided to recover
	warnedNoDataDir string    // the members that queryLeader last warned about
	warnedSearch    time.Time // when reportSearch last warned
	rejections      int       // the number of permanent rejections since the last granted join

	silent map[string]bool // the listed addresses that were silent in the last poll; see listing
}

// run performs rounds until ctx is done or the incarnation must stop. It returns nil once d.recovery is set. wake
// starts a round early.
func (d *driver) run(ctx context.Context, wake <-chan struct{}) error {
	for {
		_, err := d.round(ctx, lifecycle.Tick{Rival: load(d.peers.rival.Swap(nil))})
		if errors.Is(err, errEnter) {
			d.logEnterFailure(err)
		} else if err != nil || d.recovery != nil {
			return err
		}
		interval := d.status().TickInterval
		if interval < time.Second {
			interval = interval/2 + rand.N(interval)
		} else {
			interval = wait.UntilNextTick(interval)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-wake:
		case <-time.After(interval):
		case result := <-d.forced:
			reply, err := d.round(ctx, lifecycle.ForceRecovery{})
			result <- cmp.Or(err, reply.Err)
			if err != nil || d.recovery != nil {
				return err
			}
		}
	}
}

// round feeds e to the machine, and then the results of its actions, until there is none. It returns the last
// reply. It feeds no result once ctx is done, because every peer would seem silent.
func (d *driver) round(ctx context.Context, e lifecycle.Event) (reply lifecycle.Reply, err error) {
	for e != nil {
		if err := ctx.Err(); err != nil {
			return reply, err
		}
		actions, err := d.step(d.observe(e), e)
		if err != nil {
			return reply, err
		}
		e = nil
		for _, a := range actions {
			if r, ok := a.(lifecycle.Reply); ok {
				reply = r
				continue
			}
			e, err = d.perform(ctx, a)
			if err != nil {
				return reply, err
			}
		}
	}
	return reply, nil
}

// step feeds events to the machine atomically, and returns the actions of the last. It performs those that must
// precede the next step.
func (d *driver) step(events ...lifecycle.Event) (actions []lifecycle.Action, err error) {
	m := d.machine
	m.mu.Lock()
	defer m.mu.Unlock()
	before := *m.state
	now := time.Now()
	for _, e := range events {
		actions = m.state.Step(now, e)
	}
	for _, a := range actions {
		switch a := a.(type) {
		case lifecycle.Enter:
			if err := d.metadata.JoinCluster(a.Cluster); err != nil {
				*m.state = before
				return nil, fmt.Errorf("%w: %w", errEnter, err)
			}
		case lifecycle.Transition:
			d.cfg.Log.Debug("membership state changed", "from", a.From.String(), "to", a.To.String(),
				"reason", a.Reason)
		}
	}
	m.publish()
	return actions, nil
}

func (d *driver) logEnterFailure(err error) {
	d.cfg.Log.Error("failed to join cluster", "event", "join_rejected", "error", err)
}

// observe returns the event that precedes next.
func (d *driver) observe(next lifecycle.Event) lifecycle.Observed {
	duplicates := &d.cfg.Process.duplicates
	o := lifecycle.Observed{
		Leader:         leaderID(d.metadata),
		HasState:       d.metadata.HasState(),
		Seeds:          d.seedNames(),
		SeedAddrs:      d.cfg.Seeds.Known(),
		AddressChecked: d.addressChecked.Load(),
		AddressTaken:   duplicates.addressTaken.Load(),
		DuplicateSeen:  load(duplicates.lastSeen.Load()),
		Replaced:       d.cfg.Process.Replaced.All(),
		SplitBrain:     d.cfg.Process.SplitBrain.All(),
		NewIncarnation: transport.NewIncarnation(),
		NewCluster:     transport.NewClusterID(),
		Successor:      d.metadata.Cluster().Successor(),
	}
	switch next.(type) {
	case lifecycle.Polled, lifecycle.ConsentRequest:
		o.LastLog = d.metadata.LastPosition()
		o.PendingChange = d.metadata.Configuration.PendingChange()
	}
	servers := d.metadata.Servers()
	for _, id := range servers.IDs() {
		o.Members = append(o.Members, validOrNone(id))
	}
	for _, id := range servers.Voters() {
		o.Voters = append(o.Voters, validOrNone(id))
	}
	return o
}

// load returns *p, or the zero value if p is nil.
func load[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

// perform performs an action, and returns its result if it has one. An error stops the incarnation.
func (d *driver) perform(ctx context.Context, a lifecycle.Action) (lifecycle.Event, error) {
	switch a := a.(type) {
	case lifecycle.Enter, lifecycle.Transition: // performed by step
	case lifecycle.Bootstrap:
		return nil, d.bootstrap(a.Configuration)
	case lifecycle.EnableVoting:
		d.metadata.Voting.Enable()
	case lifecycle.SuspendVoting:
		d.metadata.Voting.Suspend(a.For)
	case lifecycle.Campaign:
		return nil, d.metadata.Campaign(ctx)
	case lifecycle.Poll:
		seeds, p := d.pollSeeds(ctx, a.Also)
		return d.polled(ctx, seeds, p), nil
	case lifecycle.PollMembers:
		return d.pollMembers(ctx, a.Also), nil
	case lifecycle.CheckSeeds:
		return lifecycle.SeedsChecked{OK: d.checkSeeds(ctx)}, nil
	case lifecycle.RequestPromises:
		return d.requestPromises(ctx, a), nil
	case lifecycle.ReleasePromises:
		callAll(ctx, d.peers, a.To, methodReleasePromise, ReleasePromiseRequest{Attempt: a.Attempt})
	case lifecycle.Join:
		d.join(ctx, a.Leader.Name())
	case lifecycle.Sync:
		return lifecycle.Synced{ClockKnown: d.sync(ctx, a.Leader)}, nil
	case lifecycle.CompareSettings:
		d.queryLeader(ctx, a.Leader.Name())
	case lifecycle.CatchUp:
		return d.catchUp(ctx, a.Leader.Name()), nil
	case lifecycle.RequestPromotion:
		return d.requestPromotion(ctx, a.Leader.Name()), nil
	case lifecycle.ProbeRival:
		return lifecycle.RivalProbed{Member: a.Member, Cluster: d.probeRival(ctx, a.Member)}, nil
	case lifecycle.ProbeLeader:
		return lifecycle.LeaderProbed{Reachable: d.detector.HasLeader(ctx)}, nil
	case lifecycle.RequestConsent:
		return d.requestConsent(ctx, a), nil
	case lifecycle.Restart:
		return nil, a.Reason
	case lifecycle.Recover:
		d.recovery = newRecovery(a)
	case lifecycle.Searching:
		d.reportSearch(a)
	case lifecycle.Warn:
		d.peers.observeConflicts(whileLeaderless, Conflict{a.Event, a.Text})
	case lifecycle.ReportQuorum:
		d.updateLostQuorum()
	default:
		return nil, fmt.Errorf("unknown action %T", a)
	}
	return nil, nil
}
