package node

import (
	"encoding/binary"
	"errors"
)

// ErrOtherCluster is returned for a bookmark (see [Position]) that was issued by another cluster.
var ErrOtherCluster = errors.New("bookmark belongs to another cluster; discard it and read again")

// Position is the content of a bookmark, the token with which a caller ensures that a read is at least as
// recent as an earlier one. It holds a log index for each Raft group of one cluster. The zero value
// precedes all log entries.
type Position struct {
	Cluster    uint64 // cluster ID
	Index      uint64 // index in the metadata group's log
	Partitions PartitionIndexes
}

// Partition returns the log index for the given partition, or 0 if there is none.
func (p Position) Partition(number int) uint64 { return p.Partitions.at(number) }

// PartitionIndexes holds a log index for each partition, each encoded as eight big-endian bytes. It is a
// string so that [Position] is comparable.
type PartitionIndexes string

// Max returns the higher index for each partition.
func (p PartitionIndexes) Max(other PartitionIndexes) PartitionIndexes {
	if len(p) < len(other) {
		p, other = other, p
	}
	var latest []byte
	for i := range len(p) / 8 {
		latest = binary.BigEndian.AppendUint64(latest, max(p.at(i), other.at(i)))
	}
	return PartitionIndexes(latest)
}

func (p PartitionIndexes) at(number int) uint64 {
	if len(p) < 8*number+8 {
		return 0
	}
	return binary.BigEndian.Uint64([]byte(p[8*number:]))
}
