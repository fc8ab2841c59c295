package invalidation

import (
	"context"
	"slices"
	"time"
)

// MaxWait is how long an invalidation waits for its removals to be applied. It is also the timeout of a group's first
// attempt.
const MaxWait = time.Second

// A Ticket lets one goroutine wait until some groups have applied all removals up to a certain call.
type Ticket struct {
	queue    *Queue
	sequence uint64
	m        Map   // the map of the call; the zero value for tags
	err      error // set if the cluster has rejected the call's removals

	cursors           []*cursor
	partitions        int  // the number of partitions that cursors is for
	followsPartitions bool // if that number changes, the removals move to other cursors
}

// Ticket returns a ticket for all removals that are pending in a group. The caller need not await it.
func (q *Queue) Ticket(g Group) *Ticket {
	lock := q.mu.RLock()
	defer lock.Unlock()
	return &Ticket{queue: q, sequence: q.sequence, cursors: q.cursorsFor(g), partitions: q.partitions(),
		followsPartitions: !g.IsMetadata()}
}

// HasPartitions reports whether the ticket waits for a partition.
func (t *Ticket) HasPartitions() bool { return t.followsPartitions && t.partitions > 0 }

// Await waits until the removals are applied or ctx is done, and reports whether they are. It does not wait for a
// group that has an outage. It fails only if the cluster has rejected the removals.
func (t *Ticket) Await(ctx context.Context) (applied bool, err error) {
	for again := true; again; {
		for _, c := range t.cursors {
			if t.queue.cfg.Cluster.Outage(c.Group) == 0 {
				c.progress.Await(ctx, func() bool { return t.isSettled(c) })
			}
		}
		again, applied, err = t.finish()
	}
	return applied, err
}

// isSettled reports whether it is pointless to wait for c any longer.
func (t *Ticket) isSettled(c *cursor) bool {
	q := t.queue
	lock := q.mu.RLock()
	defer lock.Unlock()
	return t.err != nil || c.stopped || c.retired || q.hasApplied(c, t.sequence)
}

// finish returns the ticket's result. If the partitions have changed, it replaces the cursors instead, and reports that
// they must be awaited again.
func (t *Ticket) finish() (again, applied bool, err error) {
	q := t.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	isOutdated := t.partitions != q.partitions() || slices.ContainsFunc(t.cursors, (*cursor).isRetired)
	if t.followsPartitions && isOutdated {
		t.cursors = q.cursors
		t.partitions = q.partitions()
		return true, false, nil
	}
	delete(q.waiters, t)
	isPending := slices.ContainsFunc(t.cursors, func(c *cursor) bool { return !q.hasApplied(c, t.sequence) })
	return false, !isPending && t.err == nil, t.err
}

func (c *cursor) isRetired() bool { return c.retired }
