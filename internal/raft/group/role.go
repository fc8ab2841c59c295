package group

import "github.com/inelpandzic/imdgo/internal/raft/proposer"

// A role is everything in which the metadata group and a partition group differ: a [metadataRole] or a
// [partitionRole].
type role interface {
	proposer.Role
	// nextProtocolVersion returns the protocol version of the next log entry, or 0 to keep the current one. proposed is
	// the argument of [Versions.Propose], and changedAt the cluster time of the last change or later.
	nextProtocolVersion(current, proposed uint8, changedAt int64) uint8
}
