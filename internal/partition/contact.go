package partition

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// contactInterval is how often a node with partitions samples its contact with the metadata leader.
	contactInterval = 250 * time.Millisecond
	// confirmTimeout bounds a leader's call to its voters, which must not delay the next sample into a gap.
	confirmTimeout = health.MaxGap - health.MaxContact - 2*contactInterval
	// resetsTimeout bounds the wait for the resets of a gap. The timeout of calls may be shorter than a commit.
	resetsTimeout = time.Minute
)

// contact tracks the gaps in this node's contact with the metadata leader. During a gap, the leader may have reset
// a partition that this node holds. Its heartbeats then arrive before the log entry that says so.
type contact struct {
	last    atomic.Pointer[time.Time] // as of the last sample; nil while there is no partition to lose
	gaps    atomic.Uint64             // the number of gaps that have ended
	checked atomic.Uint64             // the number of those whose resets this node has applied
}

// isUnbroken reports whether all gaps have been checked. A gap counts before it has ended, because a leader whose disk
// hangs does not step down.
func (c *contact) isUnbroken() bool {
	last := c.last.Load()
	return last == nil || (time.Since(*last) < health.MaxGap && c.checked.Load() == c.gaps.Load())
}

// InContact reports whether this node recently heard from the metadata leader, and has caught up after any gap
// in that contact. If not, it must not serve its partitions; see [health.MaxContact].
func (p *Partitions) InContact() bool {
	m := p.member.Load()
	if m == nil || !p.contact.isUnbroken() {
		return false
	}
	return m.Metadata().IsLeader() || m.Metadata().SinceContact() < health.MaxContact
}

// watchContact updates p.contact until ctx is done.
func (p *Partitions) watchContact(ctx context.Context, m *membership.Member) {
	select {
	case <-p.ready:
	case <-ctx.Done():
		return
	}
	p.contact.checked.Store(p.contact.gaps.Load())
	gapEnded := make(chan struct{}, 1)
	wg := panics.Group{Fail: p.cfg.Fail}
	defer wg.CatchAndWait()
	wg.Go(func() { p.checkGaps(ctx, m, gapEnded) })
	p.contact.last.Store(new(time.Now()))
	defer p.contact.last.Store(nil) // the next incarnation starts without replicas
	wait.Every(ctx, contactInterval, func(ctx context.Context) {
		next := p.sampleContact(ctx, m)
		gap := next.Sub(*p.contact.last.Load())
		if gap >= health.MaxGap {
			p.contact.gaps.Add(1) // before the store, so that isUnbroken sees it
			wait.Notify(gapEnded)
		}
		if gap > 0 {
			p.contact.last.Store(&next)
		}
	})
}

// sampleContact returns when this node last heard from the leader, or as the leader, from a quorum.
func (p *Partitions) sampleContact(ctx context.Context, m *membership.Member) time.Time {
	now := time.Now()
	last := p.cfg.Metadata.UpdateContact()
	if now.Sub(last) < health.MaxContact {
		return last
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	if m.Metadata().ConfirmLeadership(ctx) { // UpdateContact omits the voters that are installing a snapshot
		return now
	}
	return last
}

// checkGaps applies the resets of each gap that ends, until ctx is done.
func (p *Partitions) checkGaps(ctx context.Context, m *membership.Member, gapEnded <-chan struct{}) {
	for ctx.Err() == nil {
		gaps := p.contact.gaps.Load()
		if gaps == p.contact.checked.Load() {
			select {
			case <-gapEnded:
			case <-ctx.Done():
			}
			continue
		}
		err := p.awaitResets(ctx, m)
		if err != nil {
			p.cfg.Log.Debug("failed to catch up with the placement table; retrying", "error", err)
			wait.Sleep(ctx, contactInterval)
			continue
		}
		p.contact.checked.Store(gaps)
	}
}

// awaitResets waits until this node has stopped serving each partition that the leader has reset so far. It uses a
// barrier instead of a read index, which would miss a reset that is in the leader's log, but not yet committed.
func (p *Partitions) awaitResets(ctx context.Context, m *membership.Member) error {
	ctx, cancel := context.WithTimeout(ctx, resetsTimeout)
	defer cancel()
	_, err := p.cfg.Metadata.Writes.Barrier(ctx)
	if err != nil {
		return err
	}
	t, _, err := p.table.load()
	if t == nil || err != nil {
		return err
	}
	all := p.All()
	for i := range min(len(all), len(t.Rows)) {
		next := &t.Rows[i]
		isApplied := all[i].rowApplied.Await(ctx, func() bool {
			r := all[i].currentRow.Load()
			return r == nil || r.LossCount >= next.LossCount || next.isPreviousCluster(m)
		})
		if !isApplied {
			return ctx.Err()
		}
	}
	return nil
}
