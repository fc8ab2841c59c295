package histories

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// An outsider is a process that keeps contacting a healthy cluster, but cannot join it. It changes some rows, and its
// invalidations reach no member. GetOrLoad on the members must still stop returning the old rows in time, even if the
// outsider exits meanwhile. The other histories excuse such a writer, and seldom keep one for long enough.

const (
	// A history has an outsider if its random seed is firstOutsider plus a multiple of outsiderEvery; see
	// firstAutoscaled.
	firstOutsider = 320_005
	outsiderEvery = 40

	// GetOrLoad may return an old row until maxStaleness after its change, or until maxEarlyStaleness after the
	// outsider's first contact with a member, if that is later.
	maxStaleness      = time.Minute
	maxEarlyStaleness = 80 * time.Second
	// An outsider makes that contact within contactDelay of its start. A duplicate first takes up to duplicateDelay to
	// notice the owner of its name.
	contactDelay   = time.Second
	duplicateDelay = 5 * time.Second
	// minOutsiderLife is how long an outsider must run before it crashes. A member ignores less than 5 s of contacts,
	// and retries may be seconds apart.
	minOutsiderLife = 10 * time.Second

	outsiderRows = "outsider's " + call.Rows
	// The members load one row before the outsider starts, and another just before it changes both.
	earlyRow, lateRow = "early", "late"
	oldRow, newRow    = 1, 2
)

func hasOutsider(seed uint64) bool {
	return seed >= firstOutsider && (seed-firstOutsider)%outsiderEvery == 0
}

// outsider is the state of such a history.
type outsider struct {
	*node
	maps         []string      // one of each kind that the history uses
	unaware      time.Duration // how long it may take itself for a member, and so make no contact
	firstContact time.Duration // the latest time of its first contact
}

// planOutsider generates a service, and the life of one outsider.
func (p *planner) planOutsider() {
	s := &service{name: "shop", namespace: "production", firstName: 'a', discovery: byName, durable: p.IntN(6) == 0,
		maxVoters: 5, deadTimeout: oneOf(p, 15*time.Second, time.Minute),
		options: []imdgo.Option{imdgo.WithPartitionCount(fewPartitions)}}
	p.addHealthyService(s, oneOf(p, 3, 3, 4, 5))
	o := &outsider{
		node: &node{service: s, name: "x1", extra: true},
		maps: []string{outsiderRows, call.Invalidation + outsiderRows},
	}
	if p.IntN(4) == 0 {
		o.maps = append(o.maps, call.Partitioned+outsiderRows)
	}
	s.nodes = append(s.nodes, o.node)

	cause, start := p.excludeOutsider(o)
	age := oneOf(p, 0, p.upTo(30*time.Second), p.upTo(90*time.Second))
	fate, end := p.endOutsider(o, age)
	p.add(fmt.Sprintf("%s starts %s, changes rows after %v, and %s", o.name, cause, age, fate), func() {
		if !s.runsAllSeeds() {
			return
		}
		o.wantRow(earlyRow, oldRow)
		start()
		time.Sleep(age)
		o.wantRow(lateRow, oldRow)
		deadline := o.start.Add(max(time.Since(o.start)+maxStaleness, o.firstContact+maxEarlyStaleness))
		o.invalidate()
		end()
		time.Sleep(time.Until(deadline))
		o.wantRow(earlyRow, newRow)
		o.wantRow(lateRow, newRow)
		o.crash(false)
	})
	p.last().kind = "process stays outside"
	p.last().service = s
}

// excludeOutsider chooses what keeps the outsider from joining. It returns a description, and a function that starts
// the outsider.
func (p *planner) excludeOutsider(o *outsider) (cause string, start func()) {
	addr := p.newAddr()
	start = func() {
		o.run(o.seeds, addr)
		o.firstContact = time.Since(o.start) + contactDelay
	}
	switch way := p.IntN(4); {
	case way == 0:
		o.refusesDials = true
		return "behind a firewall that rejects the connections to it", start
	case way == 1 || o.durable: // with data directories, the outsider would keep a name that it has taken
		// The node with the smaller name opens a connection, so the members must notice either.
		o.wrongAddr = oneOf(p, p.newAddr().String(), "unknown."+o.service.name)
		return "with the advertised address " + o.wrongAddr, start
	}
	owner := oneOf(p, o.seeds...)
	o.unaware = duplicateDelay
	return "with the name of " + owner.name + " from stale DNS", func() { o.takeName(owner, addr) }
}

// takeName starts the outsider at the address of a seed, which then moves to addr and takes its name back.
func (o *outsider) takeName(owner *node, addr netip.Addr) {
	o.breakDNS(true, 0)
	owner.stop()
	o.run(o.seeds, owner.addr)
	time.Sleep(maxLag)
	o.repairDNS()
	owner.run(o.seeds, addr)
	if reason := owner.awaitReady(maxRecovery); reason != "" {
		o.fail("no recovery of %s: %s is not ready beside its duplicate: %s", o.title(), owner.name, reason)
	}
	o.firstContact = time.Since(o.start) + duplicateDelay + contactDelay
}

// endOutsider chooses what happens after the outsider has invalidated the rows at the given age. It returns a
// description, and a function that does it.
func (p *planner) endOutsider(o *outsider, age time.Duration) (fate string, end func()) {
	// Excuse: no outsider crashes within minOutsiderLife of its start, reaches no member, or runs while a member
	// restarts. No duplicate closes within 5 s, or crashes within 15 s, of the return of its name's owner. Their
	// invalidations can be lost; see docs/limits.md#outsiders.
	delay := oneOf(p, 0, p.upTo(time.Minute))
	switch p.IntN(3) {
	case 0:
		delay = max(delay, o.unaware+minOutsiderLife-age)
		return fmt.Sprintf("crashes %v later", delay), func() {
			time.Sleep(delay)
			o.crash(false)
		}
	case 1:
		delay = max(delay, o.unaware-age) // Close then makes contact for long enough
		return fmt.Sprintf("closes %v later", delay), func() {
			time.Sleep(delay)
			_ = o.takeCache().Close() // it reports the lost invalidations
		}
	}
	return "keeps running", func() {}
}

// invalidate invalidates both rows on the outsider, at the same time in all maps.
func (o *outsider) invalidate() {
	o.logf("%s changes the rows", o.name)
	caller := call.NewCaller(o.process())
	for _, name := range o.maps {
		r := caller.Do(&call.Call{Kind: call.Invalidate, Map: name, Keys: []string{earlyRow, lateRow}, Canceled: true})
		if r.Outcome != call.Done {
			o.fail("failed invalidation in %s: %s: %s", o.title(), o.name, r.Error)
		}
	}
}

// wantRow checks that GetOrLoad returns the current version of a row on each member.
func (o *outsider) wantRow(key string, version int64) {
	for _, n := range o.seeds {
		caller := call.NewCaller(n.process())
		for _, name := range o.maps {
			r := caller.Do(&call.Call{Kind: call.Load, Map: name, Keys: []string{key}, Timeout: maxLag,
				RowVersion: func() int64 { return version }})
			if r.Outcome != call.Done {
				o.fail("failed load in %s: %s: %s", o.title(), n.name, r.Error)
			} else if r.Value != version {
				o.fail("stale value in %s: %s returns the old %s row of %q at %.1f s, after an outsider's change",
					o.title(), n.name, key, name, time.Since(o.start).Seconds())
			}
		}
	}
}
