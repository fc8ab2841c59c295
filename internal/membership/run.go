package membership

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/panics"
)

const (
	// discoverPause is the time between two looks for a cluster. It is spread, or nodes that
	// started together would ask each other for promises together, for ever.
	discoverPause = 60 * time.Millisecond
	// maxVoterLag is the maximum by which the log of a node may be behind when it gets its vote:
	// half of the time without a leader after which there is an election.
	maxVoterLag = 500 * time.Millisecond
	// clockPause is the time between two requests for a stamp. Each makes the leader log a batch.
	clockPause = 100 * time.Millisecond
	// settledPause is the time between two looks of a node that has its lasting role. A change of
	// the leader interrupts it.
	settledPause = time.Second
	// comparePause is the minimum time between two requests of a voter for the leader's status.
	// Both compare their settings then, and the voter learns which members have moved.
	comparePause = 3 * settledPause / 2
	// lookUpUnlisted is the time between two look-ups of a node that is not behind the names of the
	// members.
	lookUpUnlisted = 5 * time.Second
)

// Run finds or forms a cluster, and sees that this node gets its lasting role. It returns an error
// if this incarnation has no future, and nil if ctx has ended.
func (m *Member) Run(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	watching := panics.Group{Fail: m.cfg.Fail}
	defer func() { stop(); watching.Wait() }()
	watching.Go(func() { m.detector.watchLeaders(ctx) })
	watching.Go(func() { m.watchName(ctx) })
	watching.Go(func() { m.list.followNames(ctx) })
	watching.Go(func() { m.Steering.stayDrained(ctx) })
	if err := m.following.clear(ctx); err != nil {
		return err
	}
	for {
		pause, err := m.step(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-m.changed:
		case <-time.After(pause):
		}
	}
}

func (m *Member) step(ctx context.Context) (time.Duration, error) {
	if m.following.recovering.Load() {
		return 0, ErrRecover
	}
	if err := m.yieldName(); err != nil {
		return 0, err
	}
	if leader, ok := m.home.Leader(); ok {
		if !m.leaderless.IsZero() {
			m.following.compared = time.Time{} // the new leader knows nothing about this node
		}
		m.leaderless, m.following.quorumLost = time.Time{}, time.Time{}
		m.following.quorumRegained()
		m.cfg.Process.recovery.endPledge(0)
		if err := m.following.giveWay(ctx); err != nil {
			return 0, err
		}
		return m.following.settle(ctx, leader.Addr, leader.Incarnation), nil
	}
	if m.leaderless.IsZero() {
		m.leaderless = time.Now()
	}
	if m.home.Cluster() == 0 {
		return spread(discoverPause), m.forming.discover(ctx)
	}
	if _, ok := m.home.Suffrage(); ok {
		return spread(2 * discoverPause), m.following.checkQuorum(ctx)
	}
	return spread(discoverPause), m.forming.awaitJoin(ctx)
}

// spread returns a random time around d.
func spread(d time.Duration) time.Duration { return d/2 + rand.N(d) }

// StartAlone makes a node without other members a cluster of its own, at once. It does the same
// for a node that goes on from its data directory as the only voter.
func (m *Member) StartAlone() error {
	if m.home.Resumed() {
		if suffrage, ok := m.home.Suffrage(); ok && suffrage == raft.Voter && m.home.IsOnlyVoter() {
			return m.home.Campaign(m.home.Context())
		}
		return nil
	}
	if len(m.cfg.Members) > 0 {
		return nil
	}
	if err := m.Barred(); err != nil {
		return err
	}
	id := m.home.Cluster()
	if id == 0 {
		id = m.forming.newCluster()
	}
	return m.forming.found(id, nil)
}
