package membership

import (
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// A joinObstacle is what a poll has found to keep this node from a leader that may exist.
type joinObstacle struct {
	err error // nil if there is none
	at  time.Time
}

// Results of [Member.JoinObstacle].
var (
	// ErrNotPolled means that the first poll has not ended.
	ErrNotPolled = errors.New("node is still searching for its cluster")
	// ErrShutOut means that no member responds, and at least half of the seeds reject this node's settings.
	ErrShutOut = errors.New("node is rejected")

	errAddressTaken = errors.New("node's address resolves to another process")
)

// JoinObstacle returns the reason why the cluster may have a leader although this node knows none, or nil if there is
// no sign of one. It relies on this node's own polls, so connections from unknown clients have no effect.
func (m *Member) JoinObstacle() error {
	if m.cfg.Process.duplicates.addressTaken.Load() {
		return errAddressTaken
	}
	latest := m.cfg.Process.obstacle.Load()
	if latest == nil {
		return ErrNotPolled
	}
	return latest.err
}

// updateObstacle records what a poll shows. A member that responds outweighs a seed that rejects this node, because a
// node of another cluster may have taken over the address of a lost one.
func (p *Process) updateObstacle(self transport.Incarnation, seeds []string, poll pollResult) {
	foundMember := false
	for _, r := range poll.responses {
		if r.Incarnation == self {
			continue
		}
		if r.Leader != "" {
			p.setObstacle(fmt.Errorf("the leader %s has not admitted or reached this node", r.Leader.Name()))
			return
		}
		foundMember = foundMember || len(r.Voters) > 0
	}
	if foundMember {
		p.setObstacle(nil)
		return
	}
	if err := shutOutBy(seeds, poll); err != nil {
		p.setObstacle(err)
		return
	}
	for _, addr := range seeds {
		if err := poll.errors[addr]; isRejection(err) {
			p.setObstacle(fmt.Errorf("node is rejected: %w", err))
			return
		}
	}
	// One silent poll proves nothing: it can time out before a rejection arrives.
	if time.Since(load(p.obstacle.Load()).at) > observationTTL {
		p.setObstacle(nil)
	}
}

func (p *Process) setObstacle(err error) { p.obstacle.Store(&joinObstacle{err, time.Now()}) }

// shutOutBy returns [ErrShutOut] if the settings of at least half of the seeds keep this node out. Fewer may be
// addresses that have passed to another deployment, and the other seeds can form a cluster without them.
func shutOutBy(seeds []string, poll pollResult) error {
	var mismatches []error
	for _, addr := range seeds {
		if err := poll.errors[addr]; transport.IsMismatch(err) {
			mismatches = append(mismatches, err)
		}
	}
	if len(mismatches) == 0 || 2*len(mismatches) < len(seeds) {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrShutOut, mismatches[0])
}

// An outage is a series of polls that have shown no sign of a leader.
type outage struct {
	since     time.Time
	isCertain bool // the last poll accounted for every seed, so no leader hides behind a firewall or a DNS fault
}

// Downtime returns how long this node has seen no sign of a leader, if it can tell that no seed has one now: each
// responds without a leader, or refuses connections. Otherwise it returns 0.
//
// A seed that is silent for a while does not restart the time. An instance that crashes in a loop misses a poll now and
// then, and could otherwise keep it short forever.
func (m *Member) Downtime() time.Duration {
	_, hasLeader := m.metadata.Leader()
	o := m.cfg.Process.outage.Load()
	if hasLeader || o == nil || !o.isCertain || m.JoinObstacle() != nil {
		return 0
	}
	return time.Since(o.since)
}

// updateOutage records a poll, after updateObstacle.
func (p *Process) updateOutage(isCertain bool) {
	if load(p.obstacle.Load()).err != nil {
		p.outage.Store(nil)
		return
	}
	next := outage{since: time.Now(), isCertain: isCertain}
	if previous := p.outage.Load(); previous != nil {
		next.since = previous.since
	}
	p.outage.Store(&next)
}

// isRejection reports whether a call has failed although a node runs at the address.
func isRejection(err error) bool {
	isForeign := errors.As(err, new(*foreignNodeError))
	return isForeign || transport.IsMismatch(err) || errors.Is(err, rpc.ErrHandshake) ||
		errors.Is(err, rpc.ErrDuplicateAddress)
}
