package node

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/telemetry/eventlog"
)

// reporter supplies the process-wide parts of the health report that this node sends to the leader. It
// implements [health.Process].
type reporter struct{ *Node }

func (r reporter) Stats() *health.Stats              { return r.cfg.Stats() }
func (r reporter) ReplicaStats() health.ReplicaStats { return r.partitions.ReplicaStats() }
func (r reporter) EventLog() *eventlog.Log           { return r.cfg.EventLog }

// DiskWait implements [health.Process]. longest covers all groups, and last only the metadata group.
func (r reporter) DiskWait() (longest, last time.Duration) {
	for _, g := range r.Groups() {
		longest = max(longest, g.Disk.Read())
	}
	return longest, r.metadata.Disk.Last()
}

// Members returns the latest health reports of the cluster's members; see [health.Tracker.Table].
func (n *Node) Members() *health.Table {
	if m := n.member.Load(); m != nil {
		return m.Health.Table()
	}
	return new(health.Table)
}

// MembershipState returns the name of this node's membership state, or "" if it is active.
func (n *Node) MembershipState() string {
	if m := n.member.Load(); m != nil {
		return m.State()
	}
	return lifecycle.Stopped.String()
}

// Groups returns the groups of which this node holds a replica, starting with the metadata group.
func (n *Node) Groups() []*group.Group {
	groups := []*group.Group{n.metadata}
	for _, p := range n.partitions.All() {
		if p.HasReplica() {
			groups = append(groups, p.Group)
		}
	}
	return groups
}
