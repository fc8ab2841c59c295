package membership

import (
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Suppose that a job has taken the name of c from a stale DNS record, so it cannot join. It commits a new price of tea,
// and its invalidation reaches nobody. If the members kept checking in, they would serve the old price until its TTL.
//
// But the job keeps contacting a member, which therefore knows of this outsider. That member stops checking in, so all
// members reload once a minute. If the outsider joins, it brings its pending invalidations. If it exits instead, the
// member ends a gap before it checks in again; see package checkin. A gap every minute instead would double the bound,
// and discard the running loads each time. Relaying the outsider's invalidations could end the sessions of another
// deployment.
//
// A contact is a membership request, a request to dial back, or a duplicate's check of its address. Other connections
// do not count, because another cluster may be looking for a dead member whose IP address this node has taken. Such a
// cluster can still cause reloads if it has the same secret, and keeps asking in vain to be dialed back.
//
// An outsider's invalidations are lost without a gap if:
//   - It reaches no member, fails the handshake, or has the seeds of another deployment.
//   - It crashes or is cut off within minVisit of its first contact, or it joins within joinGrace and crashes before it
//     checks in.
//   - It is a member with a data directory that has closed, and restarts where it cannot be dialed.
//   - It has another node's name and no cluster, and the owner of that name restarts from disk within a second.
//   - It is a member whose name's owner has returned, and it closes in the 5 s that it needs to notice that.
//   - All members that it contacts still run commit 9dbdf717.

const (
	// minVisit is how long a process must keep making contact before its exit leaves a gap. A node that joins or leaves
	// needs less time, and a Close with pending invalidations needs more.
	minVisit = 5 * time.Second
	// briefVisitTTL is the silence after which a shorter visit is forgotten. Another cluster that looks for a dead
	// member at this node's address makes contact less often, because its connection stays open until it is idle.
	briefVisitTTL = 15 * time.Second
	// joinGrace is the time from a visitor's first contact until it counts as an outsider. Reloads start at least 15 s
	// later, so a restart behind a DNS cache of 30 s causes none.
	joinGrace = 20 * time.Second
	// visitTTL is the silence after which a visitor has gone. It outlasts the pauses of a quick crash loop, because
	// each gap discards the running loads, and a slow load would never be stored.
	visitTTL = time.Minute
	// maxVisitors bounds the memory of the visitors. A crash loop leaves a few, and a large rollout one per new node.
	maxVisitors = 1024
)

// A visitor is a process that contacts this node without being a member.
type visitor struct {
	origin uint64           // identifies the process, which takes a new ID after each failed attempt to join
	id     transport.NodeID // the latest
	first  time.Time        // the first contact at which this node was active, or zero
	last   time.Time
}

// hasStayed reports whether the visit has been long enough to matter.
func (v *visitor) hasStayed() bool { return !v.first.IsZero() && v.last.Sub(v.first) >= minVisit }

// isOutsider reports whether v has used up its time to join. It may have exited since.
func (v *visitor) isOutsider() bool { return v.hasStayed() && time.Since(v.first) >= joinGrace }

// hasGone reports whether v has been silent long enough to be forgotten.
func (v *visitor) hasGone() bool {
	if v.hasStayed() {
		return time.Since(v.last) > visitTTL
	}
	return time.Since(v.last) > briefVisitTTL
}

// touch records a contact. While this node is not active itself, the visitor may have no cluster to join.
func (v *visitor) touch(isActive bool) {
	v.last = time.Now()
	if isActive && v.first.IsZero() {
		v.first = v.last
	}
}

// visitors holds the visitors of a process. The zero value is ready to use.
type visitors struct {
	mu       sync.Mutex // guards the fields below
	all      []*visitor
	outsider transport.NodeID // the result of the last update
	gone     uint64           // the number of visitors that have stayed, and gone without joining
}

// observe records a contact from a process that is not a member.
func (vs *visitors) observe(from rpc.Sender, isActive bool) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	i := slices.IndexFunc(vs.all, func(v *visitor) bool { return v.origin == from.Origin })
	if i < 0 {
		if len(vs.all) == maxVisitors {
			return
		}
		i = len(vs.all)
		vs.all = append(vs.all, &visitor{origin: from.Origin})
	}
	vs.all[i].id = from.ID()
	vs.all[i].touch(isActive)
}

// renew records a contact from the visitor with the given ID, if there is one.
func (vs *visitors) renew(id transport.NodeID, isActive bool) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	for _, v := range vs.all {
		if v.id == id {
			v.touch(isActive)
		}
	}
}

// update ends the visits of those that have joined or gone. It returns the ID of an outsider, or "" if there is none,
// and whether the previous update had found none.
func (vs *visitors) update(hasJoined func(*visitor) bool) (outsider transport.NodeID, isNew bool) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	hadOutsider := vs.outsider != ""
	vs.outsider = ""
	var remaining []*visitor
	for _, v := range vs.all {
		// A duplicate that has just left the cluster still seems to have joined, and will not introduce itself again.
		// So the visitor stays known until it is silent, and its next contact starts a new visit.
		if hasJoined(v) {
			v.first = time.Time{}
		}
		if v.hasGone() {
			if v.hasStayed() {
				vs.gone++
			}
			continue
		}
		remaining = append(remaining, v)
		// The next process of a crash loop gets no grace of its own, because a gap would end in that time.
		if v.isOutsider() || (hadOutsider && v.hasStayed()) {
			vs.outsider = v.id
		}
	}
	vs.all = remaining
	return vs.outsider, vs.outsider != "" && !hadOutsider
}

// conflicts returns the conflict that reports the outsider of the last update, if there was one.
func (vs *visitors) conflicts() []Conflict {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if vs.outsider == "" {
		return nil
	}
	return []Conflict{outsiderConflict(vs.outsider)}
}

func outsiderConflict(outsider transport.NodeID) Conflict {
	return newConflict("outside_cluster", "a process that calls itself %s runs outside the cluster, so GetOrLoad "+
		"reloads each entry once a minute: stop that process, or correct its address or firewall", outsider.Name())
}

// GoneOutsiders returns the number of outsiders that have gone without joining. A closing node cannot wait for the
// others to join, so they count too.
func (p *Process) GoneOutsiders(isClosing bool) uint64 {
	p.visitors.mu.Lock()
	defer p.visitors.mu.Unlock()
	gone := p.visitors.gone
	for _, v := range p.visitors.all {
		if isClosing && v.hasStayed() {
			gone++
		}
	}
	return gone
}

// ObserveContact records that a process has tried to reach this node's cluster.
func (m *Member) ObserveContact(from rpc.Sender) {
	if !m.IsMember(from.ID()) {
		m.cfg.Process.visitors.observe(from, m.status().State == lifecycle.Active)
	}
}

// ObserveAddressCheck records that an incarnation may have checked where this node's address leads. A duplicate makes
// no other contact, once it has introduced itself.
func (m *Member) ObserveAddressCheck(from transport.Incarnation) {
	m.cfg.Process.visitors.renew(transport.NewNodeID(m.metadata.Name, from), m.status().State == lifecycle.Active)
}

// CheckOutsiders reports whether this node knows of an outsider, and logs a new one. Call it before each check-in.
func (m *Member) CheckOutsiders() bool {
	outsider, isNew := m.cfg.Process.visitors.update(m.hasJoined)
	if isNew {
		c := outsiderConflict(outsider)
		m.cfg.Log.Warn(c.Text, "event", c.Name)
	}
	return outsider != ""
}

// hasJoined reports whether v is a member now. An outsider may hold old invalidations, so it must also have checked in,
// or its crash would leave no gap.
func (m *Member) hasJoined(v *visitor) bool {
	_, isCheckedIn := m.metadata.State().Coverage().CheckInOf(v.origin)
	return isCheckedIn || (m.IsMember(v.id) && !v.isOutsider())
}

// ReportsOutsider reports whether a member responds to the leader, and has told it of an outsider.
func (m *Member) ReportsOutsider(member transport.NodeID) bool {
	problems := m.Health.Table().Row(member).Stats.Problems
	return slices.ContainsFunc(problems, func(p health.Problem) bool { return p.Name == "outside_cluster" })
}
