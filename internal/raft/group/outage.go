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
	start time.Time    // when the group was created, which counts as a contact
	last  atomic.Int64 // time of the last contact, in nanoseconds since start
}

func (c *leaderContact) time() time.Time { return c.start.Add(time.Duration(c.last.Load())) }

func (c *leaderContact) advance(to time.Time) {
	next := int64(to.Sub(c.start))
	for last := c.last.Load(); next > last && !c.last.CompareAndSwap(last, next); last = c.last.Load() {
	}
}

// Outage returns a nonzero ID if this node has had no reachable leader of the group for at least a second,
// and 0 otherwise. The ID is constant during one outage, and differs from those of all earlier ones.
func (g *Group) Outage() uint64 {
	if time.Since(g.contact.time()) < minOutage {
		return 0
	}
	if last := g.UpdateContact(); time.Since(last) >= minOutage {
		return uint64(last.Sub(g.contact.start)) + 1
	}
	return 0
}

// UpdateContact records and returns the last time at which this node had a reachable leader. That time is
// computed from replication timestamps, which are discarded when the replica stops or its leadership
// changes, so UpdateContact must be called before either event.
func (g *Group) UpdateContact() time.Time {
	if g.cfg.Contact != nil {
		g.contact.advance(g.cfg.Contact())
	} else if r := g.Replica(); r != nil {
		g.contact.advance(r.rpc.LastAppend())
		g.contact.advance(r.quorumContact())
	}
	return g.contact.time()
}
