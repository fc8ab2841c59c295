// Package placement decides which nodes hold the partitions of partitioned maps.
//
// A partition is a Raft group of its own. Its voters never change. If a node dies, joins or leaves,
// the home leader ends the generation of the partition, and begins the next one with other voters.
// The placement table in the home group has a [Row] for each partition.
package placement

import "github.com/inelpandzic/imdgo/internal/encoding/protocol"

// Row says who holds a partition. A row is only replaced by the row of the next generation.
type Row struct {
	Epoch  uint64               `msgpack:"epoch"`  // begins at 1
	Voters []string             `msgpack:"voters"` // the IDs of the nodes that hold the partition
	Start  protocol.LogPosition `msgpack:"start"`  // the generation begins with the log up to here
}

// Report describes the log of a replica that has stopped for good. It never changes again.
type Report struct {
	Node string `msgpack:"-"` // set by the receiver, so that no node reports for another one
	// Committed is an entry up to which the node knows the log to be committed.
	Committed protocol.LogPosition `msgpack:"committed"`
	// Terms has the terms of the entries after that one.
	Terms []uint64 `msgpack:"terms"`
	// NoSnapshot is set if the node has the log, and was about to receive the state before that log.
	// It counts, and cannot go on.
	NoSnapshot bool `msgpack:"noSnapshot"`
}

// End returns the end of the log.
func (p Report) End() protocol.LogPosition {
	if n := len(p.Terms); n > 0 {
		return protocol.LogPosition{Index: p.Committed.Index + uint64(n), Term: p.Terms[n-1]}
	}
	return p.Committed
}

// Has reports whether the log has everything up to an end that includes all committed entries.
func (p Report) Has(e protocol.LogPosition) bool {
	if e.Index <= p.Committed.Index {
		return e == p.Committed
	}
	after := e.Index - p.Committed.Index
	return after <= uint64(len(p.Terms)) && p.Terms[after-1] == e.Term
}
