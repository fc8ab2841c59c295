// Package monitor defines the types that describe a running cluster: its members, maps, partitions,
// problems, events and metrics. The methods of [imdgo.Cluster] return them. All values are plain
// data that belongs to the caller.
//
// The names of problems and metrics are stable across all 1.x releases, and the
// [monitoring reference] documents each one. Match on names, not on texts, which may change.
// Events are log records, and their names may change too.
//
// [imdgo.Cluster]: https://pkg.go.dev/github.com/inelpandzic/imdgo#Cluster
// [monitoring reference]: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md
package monitor

import (
	"log/slog"
	"time"
)

// Member describes a cluster member from the leader's point of view.
type Member struct {
	NodeID  string // the member's Stats.NodeID
	Address string // the address that other nodes dial
	// Role is RoleLeader, RoleFollower or RoleNonVoter.
	Role Role
	// State is the member's membership state, such as "catching up", "leaderless" or "recovering". It
	// is empty if the member is active, which is the normal state, or does not respond. It is meant
	// for display: later releases may add states.
	State string
	// LastSeen is the time of the leader's last contact with the member, on the caller's clock.
	LastSeen time.Time
	// Lag is the age of the oldest write that the member has not stored yet, or 0 if the member is
	// up to date.
	Lag time.Duration
	// LagEntries is the number of log entries that the member has not stored yet. A log entry can
	// contain many writes.
	LagEntries uint64
	// BudgetBytes is the part of the member's memory budget that is available for entries. The
	// smallest value in the cluster applies to all members. It is 0 until the member reports it.
	BudgetBytes int64
	// Version is the member's imdgo release. It is empty until the member reports it.
	Version string
	// Error explains why the member is unreachable. It is empty if the member is reachable.
	Error string
	// UsedBytes is the member's Stats.UsedBytes: all memory that the cache uses there. It is 0
	// until the member reports it.
	UsedBytes int64
	// LimitBytes is the member's Stats.BudgetBytes: the limit for UsedBytes. It is 0 if it is not known.
	LimitBytes int64
	// Durable reports whether the member has a data directory.
	Durable bool
	// ClockOffset is how far the member's wall clock is ahead of the leader's.
	ClockOffset time.Duration
	// StopBlocker explains why it is unsafe to stop the member now. It is empty if the member is
	// safe to stop, or unreachable.
	StopBlocker string
}

// Problem describes a condition that needs an operator's attention.
type Problem struct {
	// Name identifies the kind of problem, for example "quorum_lost".
	Name string
	// NodeID identifies the affected node. It is empty if the problem affects the whole cluster.
	NodeID string
	// Text explains what is wrong and how to fix it.
	Text string
	// Severe reports whether reads or writes currently fail or return wrong results. All other
	// problems are warnings, including a past loss of entries.
	Severe bool
}

// Map describes a map's options and its cluster-wide statistics.
type Map struct {
	Name string // empty for the default map
	// Keys is the key type: "string", "int", "uint", "[16]byte", or "struct" for structs and other arrays.
	Keys string
	// Values is the value encoding that the application used most recently: "raw" for strings and byte
	// slices, and "msgpack" for all other types. Older entries may use the other one.
	Values string
	// Partitioned reports whether the map is partitioned, as opposed to replicated on every node.
	Partitioned bool
	// Invalidation reports whether the map is an invalidation map. Its entries are then the tracking entries of all
	// nodes, one for each value that a node holds, and MaxEntries is not reported.
	Invalidation bool
	// Entries and Bytes are the number of entries and their total size. An expired entry counts
	// until it is removed from memory.
	Entries int
	Bytes   int64
	// TTL, MaxEntries and MaxBytes are the map options of the same names, or 0 if unset.
	TTL        time.Duration
	MaxEntries int
	MaxBytes   int64
	// Policy is the name of the eviction policy: "S3FIFO", "LRU" or "NoEviction".
	Policy string
	// MaxIdle and RefreshAfter are the options that this process opened the map with, or 0 if
	// unset. If this process has not opened the map, MaxIdle is the value that other nodes use. A
	// map with MaxIdle has no TTL.
	MaxIdle, RefreshAfter time.Duration
	// Hits and Misses count the reads on all nodes since their processes started.
	Hits, Misses uint64
	// Evictions and Expirations count the entries that were evicted and that expired.
	Evictions, Expirations uint64
}

// Partition describes a partition. All partitioned maps share the same partitions.
type Partition struct {
	// ID identifies the partition. IDs start at 0.
	ID int
	// Leader is the NodeID of the partition's leader. It is empty if no leader is known.
	Leader string
	// Replicas lists the NodeIDs of the nodes that hold a replica and respond to the leader.
	Replicas []string
	// DesiredReplicas is the replication factor, or the number of reachable members if that is smaller.
	DesiredReplicas int
	// Entries and Bytes are the number of entries in the partition and their total size, across all
	// maps.
	Entries int
	Bytes   int64
	// Full reports whether the partition evicts entries or rejects writes while other partitions
	// have free memory.
	Full bool
	// OutOfMemory reports whether entries with NoEviction leave too little free memory to restore a
	// missing replica, or to move the only one.
	OutOfMemory bool
	// Lost is the number of times that the partition lost too many replicas simultaneously and restarted
	// empty.
	Lost int
	// LostAt is the time of the most recent loss.
	LostAt time.Time
}

// ReplicaHash is the hash of one replica at a log index.
type ReplicaHash struct {
	// NodeID identifies the node that holds the replica.
	NodeID string
	// Partition is the partition's ID, or -1 for the replicated maps, which are hashed together.
	Partition int
	// Index is the log index at which Hash was computed.
	Index, Hash uint64
}

// Event records a change or an incident in the cluster. The reporting node also logs it, with Text
// as the message and Name as the attribute "event".
type Event struct {
	// Seq is the event's sequence number on the node that returned it. It starts at 1 in each
	// process.
	Seq uint64
	// NodeID identifies the reporting node.
	NodeID string
	// Time is when the event occurred, on the reporting node's wall clock, in UTC.
	Time time.Time
	// Level is slog.LevelInfo, slog.LevelWarn or slog.LevelError.
	Level slog.Level
	// Name identifies the kind of event, for example "member_left". It may change between releases.
	Name string
	// Text is a human-readable description, truncated to about 500 bytes.
	Text string
	// Details holds up to 12 other attributes of the log record, truncated like Text.
	Details map[string]string
}
