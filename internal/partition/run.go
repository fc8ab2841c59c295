package partition

import (
	"context"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// New returns a Partitions for one node. It is empty until the placement table exists.
func New(cfg Config) *Partitions {
	p := &Partitions{cfg: cfg, storage: newStorage(&cfg), table: newTableStore(cfg.Metadata),
		wakeup: make(chan struct{}, 1), replicaFailed: make(chan struct{}, 1), ready: make(chan struct{}),
		budgetChanged: make(chan struct{}, 1), memoryRequests: make(chan struct{}, 1)}
	p.memory.total = cfg.Metadata.Budget().Total
	p.tasks.Fail = cfg.Fail
	p.previousProcess.Store(p.storage.loadPrevious())
	p.queueCtx, p.stopQueues = context.WithCancel(context.Background())
	return p
}

// Run applies the placement table for one incarnation. When ctx is done, it stops all replicas and returns.
func (p *Partitions) Run(ctx context.Context, member *membership.Member) {
	p.member.Store(member)
	member.Pool().Handle(0, rpc.KindPartition, p.serve)
	member.Pool().Handle(0, rpc.KindPartitionRead, p.serveRead)
	wg := panics.Group{Fail: p.cfg.Fail}
	wg.Go(func() { p.coordinate(ctx, member) })
	wg.Go(func() { p.sendMemoryRequests(ctx) })
	p.watchTable(ctx, member)
	wg.Wait()
	p.member.Store(nil)
	retaining := p.retainOnStop.Swap(false)
	var stopping panics.Group
	for _, q := range p.All() {
		stopping.Go(func() {
			if !retaining || !q.retain() {
				q.discard()
			}
		})
	}
	stopping.Wait()
}
