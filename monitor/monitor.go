// Package monitor has the figures of a cluster as plain data. The methods of [imdgo.Cluster] return
// them.
//
// [imdgo.Cluster]: https://pkg.go.dev/github.com/inelpandzic/imdgo#Cluster
package monitor

import (
	"log/slog"
	"time"
)

// Member is a node of the cluster as the leader sees it.
type Member struct {
	NodeID  string // as in Stats of package imdgo
	Address string // that other nodes dial
	// Role is RoleLeader, RoleFollower or RoleNonVoter.
	Role Role
	// LastSeen is when the leader last heard from the node, by the clock of the node that Members
	// was called on.
	LastSeen time.Time
	// Lag is the age of the oldest write that the node has not stored yet, 0 if the node has all
	// writes.
	Lag time.Duration
	// LagEntries is the number of log entries that the node has not stored yet. One entry can have
	// many writes.
	LagEntries uint64
	// BudgetBytes is the part of the node's memory budget that is for entries. The smallest one of
	// all members is the limit for all nodes. It is 0 until the node has reported it.
	BudgetBytes int64
	// Version is the release of imdgo on the node, empty until the node has reported it.
	Version string
	// Error says why the node does not answer. It is empty if the node answers.
	Error string
	// UsedBytes is the memory of everything that the cache keeps on the node, as in Stats. It
	// is 0 until the node has reported it.
	UsedBytes int64
	// ClockOffset is by how much the wall clock of the node is ahead of the leader's.
	ClockOffset time.Duration
	// StopBlocker says why the node must not stop now. It is empty if the node may stop, or does not
	// answer.
	StopBlocker string
}

// Problem is something that is wrong with the cluster.
type Problem struct {
	// Name identifies the kind of the problem, for example "quorum_lost". A name never changes its
	// meaning. docs/operating.md has a paragraph for each.
	Name string
	// NodeID is the node that has the problem, empty if the cluster has it.
	NodeID string
	// Text says what is wrong, and what to do.
	Text string
	// Severe means that reads or writes currently fail, or that they return wrong results. Any other
	// problem is a warning, including a past loss of entries.
	Severe bool
}

// Map describes a map.
type Map struct {
	Name string // "" is the default map
	// Keys is the type of the keys: string, int, uint or [16]byte. Values is the encoding of the
	// values: raw for strings and byte slices, and msgpack for all other types.
	Keys, Values string
	Partitioned  bool
	// Entries and Bytes are the number and the size of the entries. An expired entry counts until
	// it leaves memory.
	Entries int
	Bytes   int64
	// TTL, MaxEntries and MaxBytes are options of the map. 0: none. Policy is the name of its
	// EvictionPolicy: S3FIFO, LRU or NoEviction.
	TTL        time.Duration
	MaxEntries int
	MaxBytes   int64
	Policy     string
	// MaxIdle and RefreshAfter are the options with which this process has opened the map. 0: none.
	// If this process has not opened it, MaxIdle is that of the other nodes. A map with MaxIdle has
	// no TTL.
	MaxIdle, RefreshAfter time.Duration
	// Hits and Misses count the reads on all nodes, since their processes began.
	Hits, Misses uint64
	// Evictions and Expirations count the entries that the cache has removed.
	Evictions, Expirations uint64
}

// Partition describes one partition of the partitioned maps.
type Partition struct {
	// ID is the number of the partition, from 0 on.
	ID int
	// Leader is the NodeID of the node that orders the writes, empty if none is known.
	Leader string
	// Replicas has the NodeIDs of the nodes with a copy.
	Replicas []string
	// DesiredReplicas is the number of copies that there should be: that of WithReplicationFactor, or the number of
	// members if there are fewer.
	DesiredReplicas int
	// Entries and Bytes are the number and the size of the entries of all maps in the partition.
	Entries int
	Bytes   int64
	// Full says that the partition evicts entries or refuses writes, although others have room.
	Full bool
	// OutOfMemory says that entries with NoEviction leave no room for a missing copy, or for the move of
	// the only copy.
	OutOfMemory bool
	// Lost counts how often the partition has lost too many copies at once, and has begun again
	// without entries. LostAt is the last time.
	Lost   int
	LostAt time.Time
}

// ReplicaHash describes a copy of some entries at one moment.
type ReplicaHash struct {
	NodeID string
	// Partition is the number of the partition, or -1 for all replicated maps together.
	Partition int
	// Index is the log entry at which the copy was compared, and Hash is the hash of the copy.
	Index, Hash uint64
}

// Event is something that has happened in the cluster. The log of the node has a line with the same
// text, and with the name under the key "event". docs/operating.md explains each name.
type Event struct {
	// Seq is the number of the event on the node that returns it, from 1 on. It begins again
	// with each process.
	Seq uint64
	// NodeID is the node that reports the event.
	NodeID string
	// Time is the moment of the event by the wall clock of that node.
	Time time.Time
	// Level is Info, Warn or Error.
	Level slog.Level
	// Name says what has happened, for example "member_left". A name never changes its meaning.
	Name string
	// Text describes the event for people.
	Text string
	// Details are the attributes of the log line.
	Details map[string]string
}
