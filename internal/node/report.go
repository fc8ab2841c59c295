package node

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/group"
	"github.com/inelpandzic/imdgo/internal/journal"
	"github.com/inelpandzic/imdgo/internal/roster"
)

// reporter has the parts of this node's report that outlive an incarnation. It implements
// [roster.Process].
type reporter struct{ *Node }

func (r reporter) Figures() *roster.Figures  { return r.cfg.Figures() }
func (r reporter) Holdings() roster.Holdings { return r.parts.Holdings() }
func (r reporter) Journal() *journal.Journal { return r.cfg.Journal }

func (r reporter) DiskWait() (longest, last time.Duration) {
	for _, g := range r.Groups() {
		longest = max(longest, g.Disk.Read())
	}
	return longest, r.home.Disk.Last()
}

// Members returns all members of the cluster, see [roster.Roster.Table].
func (n *Node) Members() *roster.Table {
	if m := n.member.Load(); m != nil {
		return m.Roster.Table()
	}
	return new(roster.Table)
}

// Groups returns all groups of which this node has a replica, the home group first.
func (n *Node) Groups() []*group.Group {
	groups := []*group.Group{n.home}
	for _, p := range n.parts.All() {
		if p.Holds() {
			groups = append(groups, p.Group)
		}
	}
	return groups
}
