package imdgo

import (
	"math"

	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
)

// partitionSettings are the options about partitioned maps.
type partitionSettings struct {
	shape   partition.Shape
	percent float64
	zone    string
}

var defaultPartitions = partitionSettings{shape: partition.Shape{Copies: 2}, percent: 50}

// config returns the settings of a node with a memory budget.
func (s partitionSettings) config(budget int64) node.PartitionsConfig {
	// The replicated maps keep a little: they have the table of the partitions.
	rest := max(int64(float64(budget)*(100-s.percent)/100), min(budget/2, minMemory))
	return node.PartitionsConfig{Shape: s.shape, Budget: budget - rest, Zone: s.zone}
}

// WithReplicationFactor sets the number of copies of each partition of the partitioned maps. Default: 2.
// Minimum: 1. Maximum: 5. Set the same value on all nodes. The first node that uses a partitioned
// map fixes the value for the life of the cluster.
//
// With two copies, an acknowledged write survives the death of any node. With three, it survives
// even if a second node dies before the lost copy is rebuilt. With one copy, the death of a node
// loses its partitions.
func WithReplicationFactor(n int) Option {
	return option(func(s *settings) error {
		if n < 1 || n > partition.MaxCopies {
			return invalid("WithReplicationFactor(%d): the minimum is 1, and the maximum is %d", n, partition.MaxCopies)
		}
		s.partitions.shape.Copies = n
		return nil
	})
}

// WithPartitionCount sets the number of partitions of the partitioned maps. Default: 8, or 32 if the
// cluster has eight nodes or more when it first uses a partitioned map. Minimum: 8. Maximum: 32.
// Set the same value on all nodes. The first node that uses a partitioned map fixes the value for
// the life of the cluster.
//
// Set 32 if the cluster begins small, and may grow beyond eight nodes. A node holds only whole
// copies, so 8 partitions with two copies can use the memory of at most 16 nodes. With more
// partitions, a write costs more processor time.
func WithPartitionCount(n int) Option {
	return option(func(s *settings) error {
		if n < partition.Fewest || n > partition.Most {
			return invalid("WithPartitionCount(%d): the minimum is %d, and the maximum is %d", n, partition.Fewest,
				partition.Most)
		}
		s.partitions.shape.Count = n
		return nil
	})
}

// WithPartitionedMemoryPercent sets the share of this node's memory budget for partitioned maps, in
// percent. Default: 50. It takes effect when the cluster first uses a partitioned map. From then
// on, the maps of [OpenMap] have less memory, so they may evict entries. Until then, they have the
// whole budget. With 100, the replicated maps keep 1 MiB.
func WithPartitionedMemoryPercent(percent float64) Option {
	return option(func(s *settings) error {
		if !(percent > 0 && percent <= 100) || math.IsNaN(percent) {
			return invalid("WithPartitionedMemoryPercent(%v): it must be more than 0, and at most 100", percent)
		}
		s.partitions.percent = percent
		return nil
	})
}

// WithZone names the place of this node, for example its availability zone. Default: all nodes are
// in one zone. Maximum: 64 bytes.
//
// imdgo spreads the voters over as many zones as possible, see [WithMaxVoters]. With nodes in three
// zones, writes go on after the loss of one. imdgo also puts the copies of a partition into
// different zones, as long as that keeps the nodes evenly loaded. Partitioned maps survive the
// outage of a zone under two conditions: all zones have equally many nodes, and there are at least
// as many zones as copies.
func WithZone(name string) Option {
	return option(func(s *settings) error {
		if len(name) > maxZone {
			return invalid("WithZone(%q…): a name of %d bytes, and the maximum is %d", name[:maxZone],
				len(name), maxZone)
		}
		s.partitions.zone = name
		return nil
	})
}

const maxZone = 64
