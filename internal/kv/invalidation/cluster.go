package invalidation

import (
	"context"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// Cluster is the Raft groups that apply the removals.
type Cluster interface {
	// Partitions returns the number of partitions. It is 0 until this node knows any, and never again afterwards.
	// Until then, the metadata group stands in for them: it receives their removals too, and must not report
	// success if partitions exist that this node does not know. Partitions must not block.
	Partitions() int
	// Locate returns the index of the partition, among n, of a key with the given [Key.Route]. It must not block.
	Locate(route uint64, n int) int
	// MaxOperation returns the size in bytes of an operation that all groups accept.
	MaxOperation() int
	// Outage returns a nonzero number if a group has no reachable leader.
	Outage(Group) uint64
	// Remove makes a group apply the removals in one step. It returns nil once this node has applied them, a
	// [*Rejection] if a retry cannot succeed, and ErrTooLarge if the group cannot take so many. It must not
	// modify or retain the removals.
	Remove(ctx context.Context, g Group, removals []Removal) error
}

// A Group identifies a partition by its index and the total number of partitions. The zero value is the metadata
// group.
type Group struct{ Index, Total int }

// AnyPartition stands for a partition that a reader cannot determine.
var AnyPartition = Group{Index: 0, Total: 1}

// IsMetadata reports whether g is the metadata group.
func (g Group) IsMetadata() bool { return g.Total == 0 }

// slot returns the index of the group's cursor, and of its part in a batch.
func (g Group) slot() int {
	if g.IsMetadata() {
		return 0
	}
	return 1 + g.Index
}

// A Map identifies a map, as one of its handles expects it to be.
type Map struct {
	Name string
	Type command.MapType // the map's type in the metadata group, which tells whether it is partitioned
	Set  *Set            // shared by all maps of this name
}

// A Key is an encoded key.
type Key struct {
	Encoded string
	Route   uint64 // the hash that selects the key's partition
}

// A Removal removes keys from a map or, if Map is the zero value, the entries with certain tags from all maps.
type Removal struct {
	Map  Map
	Keys []string
	Tags []uint64
	All  bool // remove all entries of the map, or all tagged entries
}

// IsByTag reports whether r concerns tags instead of a map.
func (r Removal) IsByTag() bool { return r.Map == Map{} }

// A Rejection is the error for the removals of a map that exists with another type.
type Rejection struct {
	Map Map
	Err error
}

func (r *Rejection) Error() string { return r.Err.Error() }
func (r *Rejection) Unwrap() error { return r.Err }
