package group

import (
	"sync/atomic"
	"time"
)

// minOutage is how long a node must be without a reachable leader before that counts as an outage. It is
// longer than the interval between heartbeats (100 to 200 ms), and than most elections.
const minOutage = time.Second

// leaderContact records the last time at which this node is known to have had a reachable leader. That time
// is constant during an outage and advances when a leader is reachable again, so it also identifies the
// outage.
//
// It is computed on demand, from timestamps that replication records anyway.
type leaderContact struct {
	compute func() time.Time // returns the time according to those timestamps, or the zero time
	start   time.Time        // when the group was created, which counts as a contact
	last    atomic.Int64     // time of the last contact, in nanoseconds since start
}

func newLeaderContact(compute func() time.Time) *leaderContact {
	return &leaderContact{compute: compute, start: time.Now()}
}

func (c *leaderContact) time() time.Time { return c.start.Add(time.Duration(c.last.Load())) }

// update records and returns the time of the last contact; see [Group.UpdateContact].
func (c *leaderContact) update() time.Time {
	next := int64(c.compute().Sub(c.start))
	for {
		last := c.last.Load()
		if next <= last || c.last.CompareAndSwap(last, next) {
			return c.time()
		}
	}
}

// outage returns the result of [Group.Outage].
func (c *leaderContact) outage() uint64 {
	if time.Since(c.time()) < minOutage {
		return 0
	}
	last := c.update()
	if time.Since(last) >= minOutage {
		return uint64(last.Sub(c.start)) + 1
	}
	return 0
}
