package node

import (
	"context"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/partition"
)

// partitionRunner runs the node's partitions in the background. It is started and stopped with each
// incarnation of the node; see [group.Identity].
type partitionRunner struct {
	*partition.Partitions
	running panics.Group
	cancel  context.CancelFunc // nil while not running
}

func (p *partitionRunner) start(m *membership.Member) {
	var ctx context.Context
	ctx, p.cancel = context.WithCancel(context.Background())
	p.running.Go(func() { p.Run(ctx, m) })
}

func (p *partitionRunner) stop() {
	if p.cancel != nil {
		p.cancel()
		p.running.Wait()
		p.cancel = nil
	}
}
