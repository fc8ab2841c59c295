package node

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/telemetry/eventlog"
)

// reporter supplies the process-wide parts of the health report that this node sends to the leader. It
// implements [health.Process].
type reporter struct {
	groups
	stats  func() *health.Stats
	events *eventlog.Log
}

func (r reporter) Stats() *health.Stats              { return r.stats() }
func (r reporter) ReplicaStats() health.ReplicaStats { return r.partitions.ReplicaStats() }
func (r reporter) EventLog() *eventlog.Log           { return r.events }

// DiskWait implements [health.Process]. longest covers all groups, and last only the metadata group.
func (r reporter) DiskWait() (longest, last time.Duration) {
	for _, g := range r.local() {
		longest = max(longest, g.Disk.Read())
	}
	return longest, r.metadata.Disk.Last()
}
