package imdgo

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/node"
)

// Consistency is the guarantee that a read provides. It is a [ReadOption], and a [MapOption] that
// sets the default for GetEntry and Snapshot.
//
// A map's Consistency also applies to GetOrLoad and GetOrLoadMany, which load the value if they cannot
// provide it, and to Get, GetMany and TTL of a [PartitionedMap]. Get, GetMany and TTL of a [Map] always
// read local memory.
type Consistency uint8

// The consistency levels.
const (
	// Eventual reads see all of this node's writes, and the writes of other nodes that have been
	// replicated so far. On a [Map], they only access local memory, as Get does.
	Eventual Consistency = iota + 1
	// Linearizable reads see every write that was acknowledged, on any node, before the read
	// started. They take a round trip to a quorum, which concurrent reads share.
	Linearizable
)

func (c Consistency) applyRead(s *node.Guarantee) error {
	if c != Eventual && c != Linearizable {
		return errs.Invalidf("Consistency(%d): must be Eventual or Linearizable", uint8(c))
	}
	s.Linearizable = s.Linearizable || c == Linearizable
	return nil
}

func (c Consistency) applyMap(s *kv.MapOptions) error { return c.applyRead(&s.Read) }

// MaxStaleness bounds how stale a read may be. By default, the bound is a minute for GetOrLoad, and there is
// none for Get. With MaxStaleness(5*time.Second), a read misses at most the writes of the last 5 seconds. It
// is a [ReadOption], which must not be negative, and a [MapOption], which must be at least one second.
//
// If this node has been in contact with a quorum recently enough, a read of a [Map] is local. Otherwise, and
// always in a [PartitionedMap], it takes a round trip, like a [Linearizable] read, and returns [ErrStale] if
// no quorum responds in time.
//
// # As a map option
//
// No lookup returns an entry that was removed or replaced longer ago than the bound. Choose 3 s or more, so
// that an election causes no misses. While this node cannot prove that it is within the bound, as just after
// the map is opened:
//   - Get, GetMany and TTL of a Map miss, without waiting.
//   - GetOrLoad and GetOrLoadMany load the value, and use it for at most the bound.
//   - GetEntry, Snapshot, and Get, GetMany and TTL of a PartitionedMap wait for a quorum, as above.
//
// All, Len, Watch and GetEntry with [Eventual] ignore the bound.
//
// If an invalidation never reaches the cluster, GetOrLoad reloads within a minute, even if the bound is
// shorter. A longer bound replaces that minute, except for calls from a load function. Use one to avoid
// reloading values that are expensive or never change.
type MaxStaleness time.Duration

func (m MaxStaleness) applyRead(s *node.Guarantee) error {
	if m < 0 {
		return errs.Invalidf("MaxStaleness(%v): must not be negative", time.Duration(m))
	}
	if !s.Bounded || time.Duration(m) < s.Staleness {
		s.Bounded = true
		s.Staleness = time.Duration(m)
	}
	return nil
}

func (m MaxStaleness) applyMap(s *kv.MapOptions) error { return m.applyRead(&s.Read) }
