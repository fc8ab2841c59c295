package health

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/telemetry/eventlog"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/monitor"
)

// Report is the answer of a member to the leader.
type Report struct {
	MemberInfo
	Partitions  ReplicaStats     // zero while there are no partitions
	Stats       *Stats           // once a second, else nil
	WallClock   int64            // the member's wall clock
	KnownEvents eventlog.Known   // the events that the member has had
	Events      []eventlog.Event // those that the leader has not had
}

// MemberInfo describes a node as a member of the home group.
type MemberInfo struct {
	Release  string   // of imdgo
	Protocol uint8    // the highest level that the node reads
	Zone     string   // the user's WithZone
	Durable  bool     // the node has a data directory
	Budget   int64    // the memory for entries of replicated maps, in bytes
	Seeds    []string // the members that the user has given
	InSeeds  bool     // the node is in that list
	CaughtUp bool     // the node has no vote, and has caught up
	Stopping bool     // the node is about to close, or to leave its cluster
}

// ReplicaStats says which partitions a node holds, and how full the node is.
type ReplicaStats struct {
	Process       transport.Incarnation // the number of the process in the placement table
	Budget        int64                 // the memory for all copies, in bytes
	BudgetPending bool                  // Share is less than the user allows, until the replicated maps have made room
	Draining      bool                  // the node hands its copies over
	Replicas      []Replica             // one for each partition
}

// Replica describes a node's replica of a partition.
type Replica struct {
	Epoch      uint64
	Present    bool   // there is a replica of the generation
	Sealed     bool   // it has ended, and the next generation has not begun
	Starting   bool   // the node is beginning a generation
	PreviousID string // the ID of the node in a cluster that was replaced
	Retained   bool   // the node has its copy from that cluster
	IsLeader   bool
	Entries    int
	Evicting   bool // it has evicted entries within the last minute
	// in bytes, see placement.Usage
	Used, Pinned, Needed, Limit int64
}

// Stats has the numbers of a node for operators. No decision depends on them.
type Stats struct {
	// Used is the memory of everything that the cache keeps on the node, in bytes. Budget is
	// its maximum.
	Used, Budget int64
	Rates        Rates
	Latency      []uint64          // of the writes in the last second, see measure.Durations
	Problems     []monitor.Problem // without the ID
	Checksums    []Checksum        // the last ones of the node's groups
	Logs         []AppliedLog      // one for each group, see compareLogs
	Maps         map[string]Map
}

// Checksum is the hash of one group's state at a log entry. Group 0 has the replicated maps, and
// group n has partition n-1.
type Checksum struct {
	Group       uint16
	Index, Hash uint64
}

// Checksum returns the last checksum of a group, zero if there is none.
func (f *Stats) Checksum(group uint16) Checksum {
	for _, c := range f.Checksums {
		if c.Group == group {
			return c
		}
	}
	return Checksum{Group: group}
}

// Rates are numbers of events per second.
type Rates struct{ Hits, Misses, Writes, Evictions, Expirations float64 }

// Add adds other rates.
func (r *Rates) Add(o Rates) {
	r.Hits += o.Hits
	r.Misses += o.Misses
	r.Writes += o.Writes
	r.Evictions += o.Evictions
	r.Expirations += o.Expirations
}

// Map describes the part of a map that only one node knows: the calls on the node, and the
// partitions that the node leads.
type Map struct {
	Hits, Misses, Writes uint64 // since the process began
	Entries              int    // of a partitioned map, as all below but Rates
	Bytes                int64
	Evicted, Expired     uint64
	Rates                Rates

	// MaxIdle is the option with which a process has opened the map. The replicas know it only as
	// the default TTL.
	MaxIdle time.Duration `msgpack:",omitempty"`
}

func (a *Map) add(b Map) {
	a.MaxIdle = max(a.MaxIdle, b.MaxIdle)
	a.Hits += b.Hits
	a.Misses += b.Misses
	a.Writes += b.Writes
	a.Entries += b.Entries
	a.Bytes += b.Bytes
	a.Evicted += b.Evicted
	a.Expired += b.Expired
	a.Rates.Add(b.Rates)
}
