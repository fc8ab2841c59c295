package membership

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// Start does what needs no other node, such as bootstrapping a single-node cluster. The replica must be running.
func (m *Member) Start() error {
	_, err := m.driver.round(m.metadata.Context(), lifecycle.Start{})
	return err
}

// Run joins or bootstraps a cluster, and then maintains this node's role in it. It returns nil when ctx is
// done, or the reason why this incarnation must stop.
func (m *Member) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	tasks := panics.Group{Fail: m.cfg.Fail}
	defer tasks.Wait()
	defer cancel()
	tasks.Go(func() { m.detector.Run(ctx) })
	tasks.Go(func() { m.watchAddress(ctx) })
	tasks.Go(func() { m.refreshSeeds(ctx) })
	tasks.Go(func() { m.Operator.Run(ctx) })
	err := m.driver.run(ctx, m.leaderChanged)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// State returns the name of this node's state, or "" if it is active.
func (m *Member) State() string { return describeState(m.status().State) }

// HasAbandoned reports whether this incarnation stopped because its cluster permanently lost its quorum and its data.
func (m *Member) HasAbandoned() bool { return m.status().HasAbandoned }

// describeState returns s as users see it: only a state other than the normal one is shown.
func describeState(s lifecycle.State) string {
	if s == lifecycle.Active {
		return ""
	}
	return s.String()
}

// SearchStatus describes the progress of this node's search for a cluster. It returns "" before the first poll.
func (m *Member) SearchStatus() string { return load(m.driver.searchStatus.Load()) }

// Rejection returns the reason why the cluster permanently rejects this node, or "" if it does not.
func (m *Member) Rejection() string { return load(m.driver.rejection.Load()) }

var errNotPromoted = errors.New("node has not been promoted to voter yet")

// CheckRole returns nil if this node's role is stable, so that a rolling update may stop the next node. A
// voter's role is stable, and so is that of a non-voter that is not needed to replace an unresponsive
// voter. A newly promoted voter also waits until the voter that it replaces is demoted.
func (m *Member) CheckRole(ctx context.Context) error {
	suffrage, member := m.metadata.Suffrage()
	voter := member && suffrage == raft.Voter
	leader, known := m.metadata.Leader()
	switch {
	case voter && !m.driver.mustCheckRole.Load():
		return nil
	case !member || (!voter && !m.status().VotersFull):
		return errNotPromoted
	case !known:
		return errors.New("leader is unknown")
	}
	isNew := time.Since(load(m.driver.joinedAt.Load())) < maxListingDelay
	q := CheckRoleRequest{AwaitsListing: m.policy.Dynamic && !voter && isNew}
	_, err := callGranted(ctx, m.peers, leader.Addr, methodCheckRole, q)
	m.driver.mustCheckRole.Store(err != nil)
	return err
}
