// Package partition runs the partitioned maps on one node. Each partition is a separate Raft group
// on a subset of the nodes, assigned by the leader of the metadata group. The transcripts in
// testdata show the protocol.
package partition

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/monitor"
)

// Config configures a node's partitions.
type Config struct {
	// Metadata is the metadata group, which stores the placement table.
	Metadata *group.Group
	// Source is the node's time source, by which failpoints identify the node.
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
	contact         contact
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

// New returns a Partitions for one node. It is empty until the placement table exists.
func New(cfg Config) *Partitions {
	p := &Partitions{cfg: cfg, storage: storage{dir: cfg.Dir, log: cfg.Log}, table: newTableStore(cfg.Metadata),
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
	wg.Go(func() { p.watchContact(ctx, member) })
	p.watchTable(ctx, member)
	wg.Wait()
	p.member.Store(nil)
	retaining := p.retainOnStop.Swap(false)
	var stopping panics.Group
	for _, q := range p.All() {
		stopping.Go(func() {
			retained := false
			if retaining {
				retained = q.retain()
			}
			if !retained {
				q.discard()
			}
		})
	}
	stopping.Wait()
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

// MayBeHeldBy reports whether node may be a voter of any partition, according to the local placement table.
func (p *Partitions) MayBeHeldBy(node transport.NodeID) bool {
	m := p.member.Load()
	t, _, err := p.table.load()
	if m == nil || err != nil {
		return true
	}
	return t != nil && slices.ContainsFunc(t.Rows, func(r row) bool {
		return r.hasVoterOn(node) || r.isPreviousCluster(m) // after a recovery, a row lists outdated IDs
	})
}

// AwaitsPlacement reports whether this node has the files of a partition whose current row it has yet to apply, as
// after a restart or a recovery. Until then, it can neither hand them over nor tell whether they are needed.
func (p *Partitions) AwaitsPlacement() bool {
	m := p.member.Load()
	if m != nil && m.HasEntries() && !p.Exist() {
		return false
	}
	all := p.All()
	for i := range cmp.Or(len(all), MaxCount) {
		hasRow := all != nil && all[i].currentRow.Load() != nil
		if !hasRow && p.storage.newestEpoch(i) > 0 {
			return true
		}
	}
	return false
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
func (p *Partitions) Interrupt(reason error) {
	for _, q := range p.All() {
		q.Writes.Interrupt(reason)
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

// self returns this process's ID in the placement table.
func (p *Partitions) self(m *membership.Member) processID {
	return placement.NewProcessID(m.Metadata().ID(), p.processNumber(m))
}

// processNumber returns the number that identifies this process in the placement table.
func (p *Partitions) processNumber(m *membership.Member) transport.Incarnation {
	if p.storage.isDurable() {
		return m.Metadata().Incarnation // a restarted process takes over the replicas, and so needs the same number
	}
	return transport.Incarnation(p.cfg.Metadata.Origin)
}

// watchTable applies changes of the placement table to this node's replicas until ctx is done.
func (p *Partitions) watchTable(ctx context.Context, m *membership.Member) {
	wg := panics.Group{Fail: p.cfg.Fail} // partitions do not wait for each other
	defer wg.CatchAndWait()
	lastErr := "" // the last logged error
	for ctx.Err() == nil {
		// Until the clock is known, the node may be replaying old tables, whose rows would delete the files of later
		// epochs. The clock must be read first, because the replay can finish between the two reads.
		clock := m.Metadata().Clock()
		becameKnown := clock.NextKnown()
		caughtUp := clock.Known()
		t, _, err := p.table.load()
		if t != nil {
			failpoint.At("placement table loaded", p.cfg.Source)
		}
		if text := fmt.Sprint(err); err != nil && text != lastErr {
			p.cfg.Log.Error("rejected placement table", "event", "placement_rejected",
				"error", err)
			lastErr = text
		}
		if t != nil {
			p.changeMemory(func(m *budgetInputs) {
				m.hasPartitions = true
				m.replicated = t.Replicated
			})
		}
		if t != nil && !caughtUp {
			select {
			case <-ctx.Done():
			case <-becameKnown:
			case <-p.table.changed:
			}
			continue
		}
		if t != nil {
			all := p.ensurePartitions(len(t.Rows))
			p.applyLimits(m, t)
			if cluster := m.Metadata().Cluster(); cluster != p.tableCluster {
				for _, q := range all { // indexes restart in a new cluster
					q.ResetSeen()
				}
				p.tableCluster = cluster
			}
			for i, q := range all {
				if t.Rows[i].isPreviousCluster(m) {
					continue
				}
				if r := q.currentRow.Load(); r == nil || r.Epoch < t.Rows[i].Epoch {
					wg.Go(func() {
						q.applyRow(ctx, m, &t.Rows[i])
						q.epochs.CatchUp(ctx)
					})
				}
			}
		}
		select {
		case <-ctx.Done():
		case <-p.table.changed:
		case <-p.budgetChanged:
		case <-p.replicaFailed:
			for _, q := range p.All() {
				wg.Go(q.checkFailure)
			}
		}
	}
}

// ensurePartitions returns count partitions, creating them if necessary. The count changes only when the
// cluster is replaced. Keys then map to other partitions, so ensurePartitions fails the pending calls of the
// previous partitions.
func (p *Partitions) ensurePartitions(count int) []*Partition {
	previous := p.All()
	if len(previous) == count {
		return previous
	}
	for _, q := range previous {
		q.discard()
		q.removeEpochDirs(0)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, q := range previous {
		q.Writes.Close(errCountChanged, errs.ErrUnknownOutcome)
	}
	all := p.byCount[count] // reused, so that write sequence numbers continue if this count returns
	for i := len(all); i < count; i++ {
		q := newPartition(p, i)
		p.tasks.Go(func() { q.Run(p.queueCtx) })
		all = append(all, q)
	}
	for _, q := range all {
		if p.closed != nil {
			q.Writes.Close(p.closed.err, p.closed.unknownErr)
		} else {
			q.Writes.Reopen()
		}
	}
	p.byCount[count] = all
	replaced := p.all.Swap(&all)
	if replaced == nil {
		close(p.ready)
	}
	return all
}

// isUnreachable reports whether the health table considers a node dead or unreachable.
func (p *Partitions) isUnreachable(node processID) bool {
	m := p.member.Load()
	if m == nil {
		return true
	}
	row := m.Health.Table().Row(node.Node())
	return row.Error != "" || !row.IsMember()
}

// UpdateContacts records, for each partition, when this node last had contact with its leader. It must be
// called before the leaders in [Partitions.View] change, because the contact time can be computed only for
// the current leader.
func (p *Partitions) UpdateContacts() {
	for _, q := range p.All() {
		q.UpdateContact()
	}
}

// View returns the state of the partitions, as last sent by the metadata leader. It is at most two seconds
// old, unless there is no metadata leader.
func (p *Partitions) View() []monitor.Partition {
	if m := p.member.Load(); m != nil {
		return m.Health.Partitions()
	}
	return nil
}

// ReplicaStats describes this node's replicas for the metadata leader. As a side effect, it reserves the
// partitions' share of the node's memory budget, even if the partitions do not exist yet.
func (p *Partitions) ReplicaStats() health.ReplicaStats {
	m := p.member.Load()
	if m == nil {
		return health.ReplicaStats{}
	}
	p.changeMemory(func(m *budgetInputs) { m.hasPartitions = true })
	total := p.cfg.Metadata.Budget().Total
	h := health.ReplicaStats{
		Process: p.processNumber(m),
		Total:   total,
		Budget:  p.partitionedBytes(total),
		Leaving: m.IsStopping(),
	}
	for _, part := range p.All() {
		h.Replicas = append(h.Replicas, part.status())
		if replica := part.Replica(); replica != nil {
			m.ProposePartitionLimit(replica) // repeated, because a new leader may have missed it
		}
	}
	return h
}
