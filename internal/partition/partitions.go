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
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Config configures a node's partitions.
type Config struct {
	// Metadata is the metadata group, which stores the placement table.
	Metadata *group.Group
	// Source is the time source for the partitions' clocks.
	Source clock.Source
	// Timeout bounds a call without a context deadline.
	Timeout time.Duration
	// Percent is the partitions' share of the memory budget. They can borrow more while the replicated maps
	// do not use the rest.
	Percent float64
	// Dir is the directory for the replicas' files. If it is empty, replicas are kept in memory.
	Dir string
	// Shape sets the number of partitions and replicas if this node is the first to open a partitioned map.
	Shape Shape
	// Fail is called with an error that is fatal to the node.
	Fail    func(error)
	Metrics *metrics.Node
	Log     hclog.Logger
}

// Shape is the configured number of partitions and replicas. It is fixed for the life of a cluster.
type Shape struct {
	ReplicationFactor int `msgpack:"replicationFactor"`
	Count             int `msgpack:"partitionCount"` // if 0, it depends on the number of members
}

// Partitions manages all partitions on this node. It lasts for the life of the process, even if the node
// rejoins its cluster under a new identity.
type Partitions struct {
	cfg             Config
	storage         storage
	table           *tableStore
	departures      departures
	memory          guardedMemory
	previousProcess atomic.Pointer[processRef] // this process's identity before the last recovery, or nil
	tableCluster    transport.ClusterID        // cluster of the last applied table; only watchTable uses it
	retainOnStop    atomic.Bool                // keep the replicas when Run returns; see RetainReplicas
	requestedShape  atomic.Pointer[Shape]      // nil until a caller needs partitions
	rounds          roundTracker
	wakeup          chan struct{} // signaled to wake the coordinator
	replicaFailed   chan struct{} // signaled when a replica fails
	budgetChanged   chan struct{} // signaled when the memory budget changes
	memoryRequests  chan struct{} // signaled when a write waits for a higher limit
	member          atomic.Pointer[membership.Member]

	mu      sync.Mutex                   // serializes stores to all, and guards the next two fields
	byCount [MaxCount + 1][]*Partition   // by partition count: the partitions ever created
	closed  *closeErrors                 // nil until Close
	all     atomic.Pointer[[]*Partition] // the current partitions, or nil
	ready   chan struct{}                // closed when all is set

	queueCtx   context.Context // bounds the write queues
	stopQueues context.CancelFunc
	tasks      panics.Group
}

// Wake tells the coordinator that the leader or a connection may have changed.
func (p *Partitions) Wake() { wait.Notify(p.wakeup) }

// TableError returns the reason why this node rejects the placement table, or nil.
func (p *Partitions) TableError() error {
	if err := p.table.lastErr.Load(); err != nil {
		return *err
	}
	return nil
}

// All returns the partitions, or nil if they do not exist yet.
func (p *Partitions) All() []*Partition {
	if all := p.all.Load(); all != nil {
		return *all
	}
	return nil
}

// Exist reports whether this node has applied the log entry that creates the placement table.
// [Partitions.All] may still return nil for a short time afterwards.
func (p *Partitions) Exist() bool {
	_, version := p.table.Load()
	return version != 0
}

// Open returns the partitions, creating them if necessary.
func (p *Partitions) Open(ctx context.Context) ([]*Partition, error) {
	if all := p.All(); all != nil {
		return all, nil
	}
	p.requestedShape.CompareAndSwap(nil, &p.cfg.Shape)
	p.Wake()
	ctx, cancel := p.cfg.Metadata.Writes.WithTimeout(ctx)
	defer cancel()
	ctx, stop := p.cfg.Metadata.Writes.UntilQuorumLost(ctx)
	defer stop()
	select {
	case <-p.ready:
		return p.All(), nil
	case <-ctx.Done():
		return nil, p.cfg.Metadata.Writes.NotSentError(ctx)
	case <-p.queueCtx.Done():
		return nil, errs.ErrClosed
	}
}

// errCountChanged fails calls that were routed to the partitions of a previous cluster.
var errCountChanged = fmt.Errorf("%w: cluster restarted with a different partition count; retry the call",
	errs.ErrNoLeader)

// Restart is called when the node's cluster is replaced. Pending operations that the old cluster may have
// applied fail with unknownErr, because their outcome is unknown.
func (p *Partitions) Restart(unknownErr error) {
	for _, q := range p.All() {
		q.Writes.Restart(unknownErr)
	}
}

// Interrupt makes waiting calls check whether the quorum is lost, in which case they fail; see
// [forward.Queue.Interrupt]. Without a metadata leader, no partition acknowledges a write or serves a
// linearizable read.
func (p *Partitions) Interrupt() {
	for _, q := range p.All() {
		q.Writes.Interrupt()
		q.cancelRequests()
	}
}

// closeErrors holds the arguments of Close.
type closeErrors struct{ err, unknownErr error }

// Close fails all calls: with unknownErr if their operations may have been applied, and with err otherwise.
// The caller must call Wait after Run returns.
func (p *Partitions) Close(err, unknownErr error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = &closeErrors{err, unknownErr}
	for _, q := range p.All() {
		q.Writes.Close(err, unknownErr)
	}
	p.stopQueues()
}

// Wait waits for all background goroutines to exit.
func (p *Partitions) Wait() { p.tasks.Wait() }

// InContact reports whether this node recently heard from the metadata leader. If not, it must not
// serve its partitions; see health.MaxContact.
func (p *Partitions) InContact() bool {
	m := p.member.Load()
	return m != nil && (m.Metadata().IsLeader() || m.Metadata().SinceContact() < health.MaxContact)
}

// processRef identifies a process in one cluster's placement table.
type processRef struct {
	id        processID
	cluster   transport.ClusterID
	survivors []transport.NodeID // the members that move to the next cluster; empty if unknown
}

// isPreviousCluster reports whether h belongs to a cluster that the node has left. h may be nil.
func (r *processRef) isPreviousCluster(m *membership.Member) bool {
	return r != nil && r.cluster != m.Metadata().Cluster()
}

// self returns this process's ID in the placement table.
func (p *Partitions) self(m *membership.Member) processID {
	return placement.NewProcessID(m.Metadata().ID(), p.storage.process(m))
}
