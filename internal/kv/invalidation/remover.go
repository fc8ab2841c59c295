package invalidation

import (
	"context"
	"strings"
)

// A Remover removes the entries that the keys of a [Set] refer to.
type Remover interface {
	// Set returns the set that holds the remover's pending keys.
	Set() *Set
	// SharesQueue reports whether this remover can also send the keys of other, which uses the same Set.
	SharesQueue(other Remover) bool
	// Outage returns a nonzero number if the Raft group of a shard has no reachable leader.
	Outage(Position) uint64
	// Remove removes keys from a shard, or clears the shard if keys is empty. It returns the keys whose removal
	// this node has applied, even together with an error.
	Remove(ctx context.Context, at Position, keys []Key) (removed []string, err error)
	// LogField returns the field that identifies the set in a log line.
	LogField() (key, value string)
}

// A Key is an encoded key, or a tag.
type Key struct {
	Encoded string
	Route   string // what the [Remover] needs to find the key's shard; usually equal to Encoded
}

// clone returns a copy of k that shares no memory with the caller.
func (k Key) clone() Key {
	encoded := strings.Clone(k.Encoded)
	if k.Route == k.Encoded {
		return Key{encoded, encoded}
	}
	return Key{encoded, strings.Clone(k.Route)}
}

// A Position identifies a shard by its index and the total number of shards. Until a node knows the
// partitions, it treats a map as a single shard.
type Position struct{ Index, Total int }

// Overlaps reports whether two shards may share keys.
func (p Position) Overlaps(other Position) bool {
	return p.Total != other.Total || p.Index == other.Index
}
