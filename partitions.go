package imdgo

import (
	"slices"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/monitor"
)

// Partitions returns the partitions of the partitioned maps. It does not talk to other nodes. The
// figures are the leader's, and at most 2 s old. Without a leader, they are older. The result is
// empty until a node has used a partitioned map. To compare the copies, see [Cluster.Verify].
func (c *Cluster) Partitions() []monitor.Partition {
	defer panics.Catch(c.cache.fail)
	partitions := slices.Clone(c.cache.node.Partitions().View())
	for i := range partitions {
		partitions[i].Replicas = slices.Clone(partitions[i].Replicas) // the next caller gets the same view
	}
	return partitions
}
