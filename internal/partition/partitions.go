// Package partition is this node's part in the partitioned maps. Each partition is a Raft group of
// its own, on some of the nodes.
//
//	table.go       the placement table, which says who holds which partition
//	partition.go   one partition, as this node sees it
//	follow.go      how this node's replicas follow the table
//	lead.go        how the home leader changes the table
//	look.go        what the home leader sees at one moment
//	budgets.go     how a node divides its memory among its replicas
//	files.go       the files of the replicas, with a data directory
//	view.go        this node's copies for its report, and all partitions for operators
//	recover.go     how the copies go on in a cluster that replaces the former one
//	drain.go       how a node hands its copies over
//	ready.go       how a node waits until nothing is missing
//	messages.go    the requests between nodes
//	read.go        how values are read from other nodes
//	loads.go       which node loads a missing value
//	scan.go        how all entries of a map are read
//	codec.go       the encoding of questions and values
//	partitions.go  all partitions
package partition

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/cluster"
	"github.com/inelpandzic/imdgo/internal/group"
	"github.com/inelpandzic/imdgo/internal/measure"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/roster"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/internal/wire"
)

// Config describes this node's part in the partitions.
type Config struct {
	// Home is the home group, which has the placement table.
	Home   *group.Group
	Source clock.Source
	// Timeout bounds a call whose context has no deadline.
	Timeout time.Duration
	// Total is the memory for the whole cache, in bytes. Budget is the part of it for partitions,
	// as soon as there are any.
	Total, Budget int64
	// Dir is the directory for the files of the replicas. "": everything is in memory.
	Dir string
	// Copies is the number of copies of each partition, if this node's user opens the first
	// partitioned map.
	Copies int
	// Fail is called if this node cannot go on.
	Fail    func(error)
	Measure *measure.Node
	Log     hclog.Logger
}

// Partitions is this node's part in all partitions, through all incarnations of the process.
type Partitions struct {
	cfg      Config
	table    *tableMap
	leaving  leaving
	shares   atomic.Bool            // the replicated maps leave a part of the memory to the partitions
	former   atomic.Pointer[holder] // this process in the last cluster that was replaced; nil: none was
	followed wire.ClusterID         // whose table this node has followed last; only follow uses it
	keeps    atomic.Bool            // the copies outlast this incarnation, see Keep
	// the copies of each partition, if this node has the partitions created; 0: no caller needs
	// them yet
	wanted atomic.Int32
	looked looked
	woken  chan struct{} // has a token when the home leader may have something to do
	failed chan struct{} // has a token when a replica has failed
	member atomic.Pointer[cluster.Member]

	mu    sync.Mutex                      // held while all is set, and guards the next two fields
	sets  [maxPartitions + 1][]*Partition // all that this process has used, by their number
	ended *ended                          // nil: calls are taken
	all   atomic.Pointer[[]*Partition]
	ready chan struct{} // closed when all is set

	queues context.Context // of the callers' queues
	stop   context.CancelFunc
	tasks  panics.Group
}

// New returns a node's part in the partitions. There are none until the placement table exists.
func New(cfg Config) *Partitions {
	p := &Partitions{cfg: cfg, table: newTableMap(cfg.Home),
		woken: make(chan struct{}, 1), failed: make(chan struct{}, 1), ready: make(chan struct{})}
	p.tasks.Fail = cfg.Fail
	if cfg.Dir != "" {
		p.former.Store(p.readFormer())
	}
	p.queues, p.stop = context.WithCancel(context.Background())
	return p
}

// Run follows the placement table during one incarnation, until ctx ends. Then no replica is left.
func (p *Partitions) Run(ctx context.Context, m *cluster.Member) {
	p.member.Store(m)
	m.Hub().Handle(0, Kind, p.serve)
	m.Hub().Handle(0, ReadKind, p.serveRead)
	leading := panics.Group{Fail: p.cfg.Fail}
	leading.Go(func() { p.lead(ctx, m) })
	p.follow(ctx, m)
	leading.Wait()
	p.member.Store(nil)
	keeps := p.keeps.Swap(false)
	var ending panics.Group
	for _, q := range p.All() {
		ending.Go(func() {
			if !keeps || !q.keep() {
				q.end()
			}
		})
	}
	ending.Wait()
}

// Wake is called when the leader or a connection may have changed.
func (p *Partitions) Wake() { wait.Notify(p.woken) }

// Refused returns why this node cannot use the placement table, nil if it can.
func (p *Partitions) Refused() error {
	if err := p.table.refused.Load(); err != nil {
		return *err
	}
	return nil
}

// All returns the partitions, nil if there are none yet.
func (p *Partitions) All() []*Partition {
	if all := p.all.Load(); all != nil {
		return *all
	}
	return nil
}

// Open returns the partitions. If there are none yet, Open has them created.
func (p *Partitions) Open(ctx context.Context) ([]*Partition, error) {
	if all := p.All(); all != nil {
		return all, nil
	}
	p.wanted.CompareAndSwap(0, int32(p.cfg.Copies))
	p.Wake()
	ctx, cancel := p.cfg.Home.Writes.Bound(ctx)
	defer cancel()
	select {
	case <-p.ready:
		return p.All(), nil
	case <-ctx.Done():
		return nil, p.cfg.Home.Writes.Unreached(ctx)
	case <-p.queues.Done():
		return nil, forward.ErrClosed
	}
}

// askOpen asks the home leader to create the partitions.
func (p *Partitions) askOpen(ctx context.Context, m *cluster.Member) {
	leader, ok := m.Home().Leader()
	if !ok {
		return
	}
	if _, err := p.exchange(ctx, m, string(wire.Address(leader.Addr, leader.Incarnation)), &request{
		Ask:    askOpen,
		Copies: int(p.wanted.Load()),
	}); err != nil {
		p.cfg.Log.Debug("asking for partitions", "error", err)
	}
}

// errOtherCount ends the calls that have waited for the partitions of a former cluster.
var errOtherCount = fmt.Errorf("%w: the cluster has begun again with another number of partitions: repeat the call",
	forward.ErrNoLeader)

// create makes this node have a number of partitions. Only another cluster can have another number.
// Keys are then in other partitions, so no call for the former partitions may reach the new ones.
func (p *Partitions) create(count int) []*Partition {
	former := p.All()
	if len(former) == count {
		return former
	}
	p.takeShare()
	for _, q := range former {
		q.end()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, q := range former {
		q.Writes.Close(errOtherCount, forward.ErrUnknownOutcome)
	}
	all := p.sets[count] // if the node returns to a cluster, its sequence numbers must not begin again
	for i := len(all); i < count; i++ {
		q := newPartition(p, i)
		p.tasks.Go(func() { q.Run(p.queues) })
		all = append(all, q)
	}
	for _, q := range all {
		if p.ended != nil {
			q.Writes.Close(p.ended.err, p.ended.unknown)
		} else {
			q.Writes.Reopen()
		}
	}
	if p.sets[count] = all; p.all.Swap(&all) == nil {
		close(p.ready)
	}
	return all
}

// Restart ends the operations that may have been applied in a cluster that has ended.
func (p *Partitions) Restart(unknown error) {
	for _, q := range p.All() {
		q.Writes.Restart(unknown)
	}
}

// ended has the errors of calls after Close.
type ended struct{ err, unknown error }

// Close ends all calls: with the error unknown if their operations may have been applied, else with
// err. Wait must follow when Run has returned.
func (p *Partitions) Close(err, unknown error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended = &ended{err, unknown}
	for _, q := range p.All() {
		q.Writes.Close(err, unknown)
	}
	p.stop()
}

// Wait returns when nothing runs any more.
func (p *Partitions) Wait() { p.tasks.Wait() }

// InContact reports whether this node has heard the home leader lately. Otherwise it must not
// answer callers for its partitions, see roster.MaxContact.
func (p *Partitions) InContact() bool {
	m := p.member.Load()
	return m != nil && (m.Home().IsLeader() || m.Home().SinceContact() < roster.MaxContact)
}
