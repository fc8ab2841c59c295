package node

import (
	"context"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// parts is the node's part in the partitioned maps. Its replicas end with the incarnation.
type parts struct {
	*partition.Partitions
	running panics.Group
	stop    context.CancelFunc // nil: it does not run
}

func (p *parts) begin(m *membership.Member) {
	var ctx context.Context
	ctx, p.stop = context.WithCancel(context.Background())
	p.running.Go(func() { p.Run(ctx, m) })
}

func (p *parts) end() {
	if p.stop != nil {
		p.stop()
		p.running.Wait()
		p.stop = nil
	}
}

// partitionsPath returns the directory for the files of partitions, "" without a data directory.
func (n *Node) partitionsPath() string {
	if n.dir == nil {
		return ""
	}
	return n.dir.PartitionsPath()
}

// Partitions returns the node's part in the partitioned maps.
func (n *Node) Partitions() *partition.Partitions { return n.parts.Partitions }

// group returns the group with a number, nil if there is none.
func (n *Node) group(number uint16) *group.Group {
	if number == 0 {
		return n.home
	}
	if all := n.parts.All(); int(number) <= len(all) {
		return all[number-1].Group
	}
	return nil
}
