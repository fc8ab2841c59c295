// Package placement decides which nodes hold the partitions of partitioned maps.
//
// Each partition is a separate Raft group, whose voters are fixed for an epoch. When a node dies, joins or
// leaves, the metadata leader seals the epoch and starts the next one with other voters. The placement
// table in the metadata group holds a [Row] for each partition.
//
// To seal a replica is to stop it permanently, so that its log never changes again.
package placement

import "github.com/inelpandzic/imdgo/internal/encoding/protocol"

// Row describes one epoch of a partition. A row is only ever replaced by that of the next epoch.
type Row struct {
	Epoch  uint64               `msgpack:"epoch"`  // starts at 1
	Voters []ProcessID          `msgpack:"voters"` // the processes that hold the partition
	Start  protocol.LogPosition `msgpack:"start"`  // the epoch inherits the log up to here
}

// Report describes the log of a sealed replica: one that is permanently stopped, so that its log never
// changes again.
type Report struct {
	Node ProcessID `msgpack:"-"` // set by the receiver, so that no node can report for another
	// Committed is the last entry that the node knows to be committed.
	Committed protocol.LogPosition `msgpack:"committed"`
	// Terms lists the terms of the entries after Committed.
	Terms []uint64 `msgpack:"terms"`
	// NoSnapshot is set if the node holds the log, but was still waiting for the snapshot that precedes it.
	// Such a log counts when choosing the next epoch's start, but the node cannot be one of its voters.
	NoSnapshot bool `msgpack:"noSnapshot"`
}

// End returns the position of the last log entry.
func (r Report) End() protocol.LogPosition {
	if n := len(r.Terms); n > 0 {
		return protocol.LogPosition{Index: r.Committed.Index + uint64(n), Term: r.Terms[n-1]}
	}
	return r.Committed
}

// Has reports whether the log contains the entry at position e. That position must not precede any committed
// entry.
func (r Report) Has(pos protocol.LogPosition) bool {
	if pos.Index <= r.Committed.Index {
		return pos == r.Committed
	}
	after := pos.Index - r.Committed.Index
	return after <= uint64(len(r.Terms)) && r.Terms[after-1] == pos.Term
}
