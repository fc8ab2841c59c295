// Package partition runs the partitioned maps on one node. Each partition is a separate Raft group
// on a subset of the nodes, assigned by the leader of the metadata group. The transcripts in
// testdata show the protocol.
package partition

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Config describes this node's part in the partitions.
type Config struct {
	// Home is the home group, which has the placement table.
	Home   *group.Group
	Source clock.Source
	// Timeout bounds a call whose context has no deadline.
	Timeout time.Duration
	// Percent is the partitions' share of the memory budget while the replicated maps are full too.
	Percent float64
	// Dir is the directory for the files of the replicas. "": everything is in memory.
	Dir string
	// Shape counts if this node's user is the first to use a partitioned map.
	Shape Shape
	// Fail is called if this node cannot go on.
	Fail    func(error)
	Measure *metrics.Node
	Log     hclog.Logger
}

// Shape is the user's choice of partitions. It stays for the life of a cluster.
type Shape struct {
	Copies int `msgpack:"replicationFactor"` // of each partition
	Count  int `msgpack:"partitionCount"`    // 0: it depends on the number of members
}

// Partitions is this node's part in all partitions, through all incarnations of the process.
type Partitions struct {
	cfg      Config
	table    *tableMap
	leaving  leaving
	memory   guardedMemory
	former   atomic.Pointer[holder] // this process in the last cluster that was replaced; nil: none was
	followed transport.ClusterID    // whose table this node has followed last; only follow uses it
	keeps    atomic.Bool            // the copies outlast this incarnation, see Keep
	wanted   atomic.Pointer[Shape]  // of the partitions that this node creates; nil: no caller needs any yet
	looked   looked
	woken    chan struct{} // has a token when the home leader may have something to do
	failed   chan struct{} // has a token when a replica has failed
	resized  chan struct{} // has a token when the memory budget has changed
	requests chan struct{} // has a token when a write waits for a higher limit
	member   atomic.Pointer[membership.Member]

	mu    sync.Mutex             // held while all is set, and guards the next two fields
	sets  [Most + 1][]*Partition // all that this process has used, by their number
	ended *ended                 // nil: calls are taken
	all   atomic.Pointer[[]*Partition]
	ready chan struct{} // closed when all is set

	queues context.Context // of the callers' queues
	stop   context.CancelFunc
	tasks  panics.Group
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
	p.wanted.CompareAndSwap(nil, &p.cfg.Shape)
	p.Wake()
	ctx, cancel := p.cfg.Home.Writes.Bound(ctx)
	defer cancel()
	ctx, stop := p.cfg.Home.Writes.UntilQuorumLost(ctx)
	defer stop()
	select {
	case <-p.ready:
		return p.All(), nil
	case <-ctx.Done():
		return nil, p.cfg.Home.Writes.Unreached(ctx)
	case <-p.queues.Done():
		return nil, errs.ErrClosed
	}
}

// errOtherCount ends the calls that have waited for the partitions of a former cluster.
var errOtherCount = fmt.Errorf("%w: the cluster has begun again with another number of partitions: repeat the call",
	errs.ErrNoLeader)

// Restart ends the operations that may have been applied in a cluster that has ended.
func (p *Partitions) Restart(unknown error) {
	for _, q := range p.All() {
		q.Writes.Restart(unknown)
	}
}

// Interrupt makes the waiting calls fail fast; see [forward.Queue.Interrupt]. Without a metadata
// leader, no partition acknowledges a write or serves a linearizable read.
func (p *Partitions) Interrupt() {
	for _, q := range p.All() {
		q.Writes.Interrupt()
		q.askAgain()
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
// answer callers for its partitions, see health.MaxContact.
func (p *Partitions) InContact() bool {
	m := p.member.Load()
	return m != nil && (m.Home().IsLeader() || m.Home().SinceContact() < health.MaxContact)
}

// holder is a process in the table of one cluster.
type holder struct {
	id        string
	cluster   transport.ClusterID
	survivors []string // the members that come along to the next cluster; none: not known
}

// isFormer reports whether the node has left the cluster of h, which may be nil.
func (h *holder) isFormer(m *membership.Member) bool {
	return h != nil && h.cluster != m.Home().Cluster()
}

// self returns the ID of this process in the table.
func (p *Partitions) self(m *membership.Member) string {
	return holderID(m.Home().ServerID(), p.process(m))
}

// process returns the number of this process in the table. With a data directory, the next process
// goes on with the copies, so the number is that of the incarnation.
func (p *Partitions) process(m *membership.Member) transport.Incarnation {
	if p.cfg.Dir != "" {
		return m.Home().Incarnation
	}
	return transport.Incarnation(p.cfg.Home.Origin)
}
