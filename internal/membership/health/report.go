package health

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/telemetry/eventlog"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// Report is the answer of a member to the leader.
type Report struct {
	MemberInfo
	Partitions  ReplicaStats     `msgpack:"partitions"`  // zero while there are no partitions
	Stats       *Stats           `msgpack:"stats"`       // once a second, else nil
	WallClock   int64            `msgpack:"wallClock"`   // the member's wall clock
	KnownEvents eventlog.Known   `msgpack:"knownEvents"` // the events that the member has had
	Events      []eventlog.Event `msgpack:"events"`      // those that the leader has not had
}

// MemberInfo describes a node as a member of the home group.
type MemberInfo struct {
	Release  string   `msgpack:"release"`  // of imdgo
	Protocol uint8    `msgpack:"protocol"` // the highest level that the node reads
	Zone     string   `msgpack:"zone"`     // the user's WithZone
	Durable  bool     `msgpack:"durable"`  // the node has a data directory
	Budget   int64    `msgpack:"budget"`   // the memory for entries, in bytes
	Seeds    []string `msgpack:"seeds"`    // the members that the user has given
	InSeeds  bool     `msgpack:"inSeeds"`  // the node is in that list
	CaughtUp bool     `msgpack:"caughtUp"` // the node has no vote, and has caught up
	Stopping bool     `msgpack:"stopping"` // the node is about to close, or to leave its cluster
}

// ReplicaStats says which partitions a node holds, and how full the node is.
type ReplicaStats struct {
	Process  transport.Incarnation `msgpack:"process"`  // identifies the process in the placement table
	Total    int64                 `msgpack:"total"`    // the node's memory budget, in bytes
	Budget   int64                 `msgpack:"budget"`   // the partitions' share of Total
	Draining bool                  `msgpack:"draining"` // the node hands its copies over
	Replicas []Replica             `msgpack:"replicas"` // one for each partition
}

// Replica describes a node's replica of a partition.
type Replica struct {
	Epoch      uint64 `msgpack:"epoch"`
	Present    bool   `msgpack:"present"`    // there is a replica of the generation
	Sealed     bool   `msgpack:"sealed"`     // it has ended, and the next generation has not begun
	Starting   bool   `msgpack:"starting"`   // the node is beginning a generation
	PreviousID string `msgpack:"previousId"` // the ID of the node in a cluster that was replaced
	Retained   bool   `msgpack:"retained"`   // the node has its copy from that cluster
	IsLeader   bool   `msgpack:"isLeader"`
	Entries    int    `msgpack:"entries"`
	Evicting   bool   `msgpack:"evicting"` // it has evicted entries within the last minute
	// in bytes, see placement.Usage
	Used   int64 `msgpack:"used"`
	Pinned int64 `msgpack:"pinned"`
	Needed int64 `msgpack:"needed"`
	Limit  int64 `msgpack:"limit"`
	// the same for the entries that are never evicted
	NeededShare int64 `msgpack:"neededShare"`
	Share       int64 `msgpack:"share"`
}

// Stats has the numbers of a node for operators. No decision depends on them.
type Stats struct {
	Used      int64          `msgpack:"used"`   // the memory of everything that the cache keeps on the node, in bytes
	Budget    int64          `msgpack:"budget"` // the maximum of Used
	Rates     Rates          `msgpack:"rates"`
	Latency   []uint64       `msgpack:"latency"` // of the writes in the last second, see metrics.Durations
	Problems  []Problem      `msgpack:"problems"`
	Checksums []Checksum     `msgpack:"checksums"` // the last ones of the node's groups
	Logs      []AppliedLog   `msgpack:"logs"`      // one for each group, see compareLogs
	Maps      map[string]Map `msgpack:"maps"`
}

// Problem is a problem that only the reporting node knows.
type Problem struct {
	Name   string `msgpack:"name"`
	Text   string `msgpack:"text"`
	Severe bool   `msgpack:"severe"`
}

// Checksum is the hash of one group's state at a log entry. Group 0 has the replicated maps, and
// group n has partition n-1.
type Checksum struct {
	Group uint16 `msgpack:"group"`
	Index uint64 `msgpack:"index"`
	Hash  uint64 `msgpack:"hash"`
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
type Rates struct {
	Hits        float64 `msgpack:"hits"`
	Misses      float64 `msgpack:"misses"`
	Writes      float64 `msgpack:"writes"`
	Evictions   float64 `msgpack:"evictions"`
	Expirations float64 `msgpack:"expirations"`
}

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
	// since the process began
	Hits   uint64 `msgpack:"hits"`
	Misses uint64 `msgpack:"misses"`
	Writes uint64 `msgpack:"writes"`

	// only of a partitioned map
	Entries int    `msgpack:"entries"`
	Bytes   int64  `msgpack:"bytes"`
	Evicted uint64 `msgpack:"evicted"`
	Expired uint64 `msgpack:"expired"`

	Rates Rates `msgpack:"rates"`

	// MaxIdle is the option with which a process has opened the map. The replicas know it only as
	// the default TTL.
	MaxIdle time.Duration `msgpack:"maxIdle,omitempty"`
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
