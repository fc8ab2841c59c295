package membership

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/panics"
)

const (
	// discoverInterval is how often a node without a cluster polls the seeds. It is jittered, or nodes that
	// started together would keep aborting each other's bootstrap attempts.
	discoverInterval = 60 * time.Millisecond
	// maxVoterLag is the maximum replication lag of a node that is promoted: half the election timeout.
	maxVoterLag = 500 * time.Millisecond
	// stableCheckInterval is how often a node that is not waiting for a promotion checks its state. A leader
	// change triggers an early check.
	stableCheckInterval = time.Second
	// settingsCheckInterval is the minimum time between a voter's status requests to the leader. With each request,
	// both nodes compare their settings, and the voter learns which members changed their addresses.
	settingsCheckInterval = 3 * stableCheckInterval / 2
	// selfLookupInterval is how often a node that has not found itself among the seeds resolves them again.
	selfLookupInterval = 5 * time.Second
)

// Run joins or bootstraps a cluster, and then maintains this node's role in it. It returns nil when ctx is
// done, or an error if the node must restart as a new incarnation, that is, under a new identity.
func (m *Member) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	tasks := panics.Group{Fail: m.cfg.Fail}
	defer func() { cancel(); tasks.Wait() }()
	tasks.Go(func() { m.detector.Run(ctx) })
	tasks.Go(func() { m.watchAddress(ctx) })
	tasks.Go(func() { m.seeds.refreshLoop(ctx) })
	tasks.Go(func() { m.Operator.Run(ctx) })
	if err := m.joinedState.enableVoting(ctx); err != nil {
		return err
	}
	for {
		interval, err := m.step(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-m.leaderChanged:
		case <-time.After(interval):
		}
	}
}

// step performs the work for this node's current state, and returns the time until the next step.
func (m *Member) step(ctx context.Context) (time.Duration, error) {
	if m.joinedState.recovering.Load() {
		return 0, ErrRecover
	}
	if err := m.checkAddressOwned(); err != nil {
		return 0, err
	}
	if leader, ok := m.metadata.Leader(); ok {
		if !m.leaderlessSince.IsZero() {
			m.joinedState.lastSettingsCheck = time.Time{} // the new leader knows nothing about this node
		}
		m.leaderlessSince, m.joinedState.quorumLostAt = time.Time{}, time.Time{}
		m.joinedState.clearLostQuorum()
		m.cfg.Process.recovery.clearPromise(0)
		if err := m.joinedState.mergeIntoOlder(ctx); err != nil {
			return 0, err
		}
		return m.joinedState.syncWithLeader(ctx, leader.Addr, leader.Incarnation), nil
	}
	if m.leaderlessSince.IsZero() {
		m.leaderlessSince = time.Now()
	}
	if m.metadata.Cluster() == 0 {
		return jitter(discoverInterval), m.discoverer.discover(ctx)
	}
	if _, ok := m.metadata.Suffrage(); ok {
		return jitter(2 * discoverInterval), m.joinedState.checkQuorum(ctx)
	}
	return jitter(discoverInterval), m.discoverer.awaitJoin(ctx)
}

// jitter returns a random duration in [d/2, 3d/2).
func jitter(d time.Duration) time.Duration { return d/2 + rand.N(d) }

// StartAlone immediately bootstraps a single-node cluster if this node has no seeds, or campaigns if it has
// resumed from its data directory as the only voter.
func (m *Member) StartAlone() error {
	if m.metadata.Resumed() {
		if suffrage, ok := m.metadata.Suffrage(); ok && suffrage == raft.Voter && m.metadata.IsOnlyVoter() {
			return m.metadata.Campaign(m.metadata.Context())
		}
		return nil
	}
	if len(m.cfg.Members) > 0 {
		return nil
	}
	if err := m.CheckNewerData(); err != nil {
		return err
	}
	id := m.metadata.Cluster()
	if id == 0 {
		id = m.discoverer.newClusterID()
	}
	return m.discoverer.bootstrapCluster(id, nil)
}
