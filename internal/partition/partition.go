package partition

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Partition is this node's handle to one partition, whether or not the node holds a replica. It outlives the
// partition's epochs. An epoch is one Raft group for the partition, with a fixed set of voters.
type Partition struct {
	*group.Group
	epochs      *group.Epochs
	owner       *Partitions
	groupNumber uint16              // the Raft group number: partition index + 1, since the metadata group is 0
	currentRow  atomic.Pointer[row] // the last applied row of the placement table, or nil
	rowApplied  wait.Signal         // broadcast when currentRow advances
	voterHint   atomic.Uint32       // rejections in this epoch; selects the voter to try next
	requests    atomic.Pointer[requestScope]
	evictions   evictionTracker
	tables      sync.Map    // map name to *fsm.Table
	hasReplica  atomic.Bool // this node holds a complete replica, or is starting an epoch with one
	// transitionStart is when the node started to switch to the next epoch, in Unix nanoseconds. It is 0
	// unless a switch is in progress.
	transitionStart atomic.Int64
	sealedEpoch     atomic.Uint64 // the last epoch whose replica was permanently stopped
	retainedEpoch   atomic.Uint64 // epoch of the replica kept from before a recovery, or 0
	sem             chan struct{} // held while a replica starts or stops; unlike a mutex, it works with synctest
}

func newPartition(owner *Partitions, index int) *Partition {
	p := &Partition{owner: owner, groupNumber: uint16(index + 1), sem: make(chan struct{}, 1)}
	p.cancelRequests()
	share := owner.partitionedBytes(owner.cfg.Metadata.Budget().Total)
	budget := memory.NewBudget(share/MinCount, false) // until the table sets a limit
	budget.MaxLogEntry = budget.LogLimit
	p.Group, p.epochs = group.NewPartition(owner.cfg.Metadata, group.PartitionConfig{
		Timeout:         owner.cfg.Timeout,
		Admit:           func(transport.ClusterID, transport.Incarnation) bool { return false },
		IsMember:        p.isPeer,
		Budget:          budget,
		RequestMemory:   owner.RequestMemory,
		Fail:            func(error) { wait.Notify(owner.replicaFailed) },
		Panicked:        owner.cfg.Fail,
		Metrics:         owner.cfg.Metrics,
		Log:             owner.cfg.Log.With("partition", index),
		Number:          p.groupNumber,
		MaxSnapshotSize: p.maxSnapshotSize,
		MayRespond:      owner.InContact,
		Leader:          p.leader,
		Contact:         p.lastContact,
		OnRejected:      func(forward.Leader) { p.voterHint.Add(1) },
		OtherLogs:       p.otherLogs,
	})
	return p
}

// requestScope bounds the requests to the voters of one epoch.
type requestScope struct {
	context.Context
	cancel context.CancelFunc
}

// cancelRequests cancels the pending requests to other nodes. It is called when the epoch changes, so that
// callers retry instead of waiting for a node that is no longer a voter.
func (p *Partition) cancelRequests() {
	ctx, cancel := context.WithCancel(context.Background())
	if previous := p.requests.Swap(&requestScope{ctx, cancel}); previous != nil {
		previous.cancel()
	}
}

// requestContext returns the context for a request to node. It is canceled when the epoch changes.
func (p *Partition) requestContext(ctx context.Context, node processID,
	timeout time.Duration) (context.Context, func()) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	stop := panics.AfterDone(p.owner.cfg.Fail, p.requests.Load().Context, cancel)
	if r := p.currentRow.Load(); r != nil && !r.hasVoterOn(node.Node()) {
		cancel() // the epoch changed after the caller chose the node
	}
	if p.Writes.FailFast(ctx) != nil && p.owner.isUnreachable(node) {
		cancel()
	}
	return ctx, func() {
		stop()
		cancel()
	}
}

// isPeer reports whether server is a voter of the current epoch, and so may send this node messages about
// the partition.
func (p *Partition) isPeer(_ context.Context, server transport.NodeID, _ bool) bool {
	r := p.currentRow.Load()
	return r != nil && r.hasVoterOn(server)
}

// leader returns the node that probably leads the partition.
func (p *Partition) leader() (forward.Leader, bool) {
	m := p.owner.member.Load()
	r := p.currentRow.Load()
	if m == nil || r == nil {
		return forward.Leader{}, false
	}
	from := origin{p, m, r.Epoch}
	if l, ok := p.KnownLeader(); ok {
		return forward.Leader{Addr: l.Addr, Incarnation: l.Incarnation, Origin: from}, true
	}
	voter := r.voter(m, int(p.voterHint.Load()))
	addr, incarnation, err := voter.Node().Split()
	return forward.Leader{Addr: addr, Incarnation: incarnation, Origin: from}, err == nil
}

// origin implements [forward.Origin] for one epoch of a partition.
type origin struct {
	*Partition
	member *membership.Member
	epoch  uint64 // makes the same leader compare unequal in different epochs
}

// OriginID implements [forward.Origin].
func (o origin) OriginID() uint64 { return o.Partition.Origin }

// Leads implements [forward.Origin].
func (o origin) Leads(leader transport.Incarnation) bool {
	return leader == o.member.Metadata().Incarnation
}

// Submit implements [forward.Origin].
func (o origin) Submit(batch command.Batch, reject func(command.Rejection)) {
	if r := o.Replica(); r != nil {
		r.Submit(batch, reject)
	} else {
		reject(command.NotLeader)
	}
}

// Pool implements [forward.Origin].
func (o origin) Pool(leader transport.Incarnation) (*rpc.Pool, rpc.Recipient) {
	return o.member.Pool(), rpc.Recipient{Incarnation: leader, Group: o.groupNumber, Kind: rpc.KindForward}
}

// index returns the number of the partition.
func (p *Partition) index() int { return int(p.groupNumber) - 1 }

// lock waits until no replica is starting or stopping.
func (p *Partition) lock() { p.sem <- struct{}{} }

func (p *Partition) unlock() { <-p.sem }

// Do submits one operation and waits for its outcome; see [forward.Queue.Do].
func (p *Partition) Do(ctx context.Context, size int, encode forward.Encode) (forward.Outcome, error) {
	return p.Writes.Do(ctx, size, encode)
}

// DataID returns an ID for the partition's data, which changes whenever the cluster is replaced or the
// partition loses all its data. It returns 0 if the ID is unknown.
func (p *Partition) DataID() uint64 {
	m := p.owner.member.Load()
	r := p.currentRow.Load()
	if m == nil || r == nil {
		return 0
	}
	return uint64(m.Metadata().Cluster()) + uint64(r.LossCount)
}

// HasReplica reports whether this node holds a replica of the partition.
func (p *Partition) HasReplica() bool { return p.hasReplica.Load() }

// leaveCluster forgets the partition's current epoch, because the node left its cluster. retained is the
// epoch of the replica that the node keeps for the next cluster, or 0.
func (p *Partition) leaveCluster(retained uint64) {
	p.retainedEpoch.Store(retained)
	p.hasReplica.Store(false)
	p.sealedEpoch.Store(0)
	p.currentRow.Store(nil)
	p.LeaderChanged()
}

// Outage returns a non-zero ID if this node has been unable to reach a leader of the partition for at least
// a second, and 0 otherwise. The ID is constant during an outage, and differs from those of all earlier
// outages. An outage of the metadata group affects all partitions; see [Partitions.InContact].
func (p *Partition) Outage() uint64 { return p.Group.Outage() }

// lastContact returns when this node last knew the partition's leader to be reachable, or the zero time if
// there is no leader. Partitions send no heartbeats, so it relies on the metadata leader to report the
// partition's leader, and on the pings between all members.
func (p *Partition) lastContact() time.Time {
	m := p.owner.member.Load()
	if m == nil {
		return time.Time{}
	}
	view := m.Health.Partitions()
	if int(p.groupNumber) > len(view) || view[p.index()].Leader == "" {
		return time.Time{}
	}
	last := p.owner.cfg.Metadata.UpdateContact()
	leader := transport.NodeID(view[p.index()].Leader)
	if since, ok := m.Health.UnreachableSince(leader); ok && since.Before(last) {
		return since
	}
	return last
}

// otherLogs implements [group.PartitionConfig.OtherLogs].
func (p *Partition) otherLogs() (bytes int64, useReserve bool) {
	for _, q := range p.owner.All() {
		if q != p {
			size, usesReserve := q.LogUsage()
			bytes += size
			useReserve = useReserve || usesReserve
		}
	}
	return bytes, useReserve
}

// maxSnapshotSize returns the size of the largest snapshot of this partition that the node may receive: the
// node's memory budget minus the state of all other groups.
func (p *Partition) maxSnapshotSize() int64 {
	left := p.owner.cfg.Metadata.Budget().Total - p.owner.cfg.Metadata.StateBytes()
	for _, q := range p.owner.All() {
		if q != p {
			left -= q.StateBytes()
		}
	}
	return left
}

// status describes this node's replica.
func (p *Partition) status() health.Replica {
	since := p.transitionStart.Load()
	current := p.currentRow.Load()
	r := p.Replica()
	starting := since != 0 && time.Since(time.Unix(0, since)) < transitionTimeout
	if current == nil {
		previous, retained := p.retainedReplica()
		return health.Replica{Starting: starting, PreviousID: previous, Retained: retained}
	}
	account := p.State.Account()
	demand := p.Demand()
	if account.BudgetMember == "" { // no limit has been applied from the log yet
		account.Limit = 0
	}
	return health.Replica{
		Epoch:       current.Epoch,
		Starting:    starting,
		Present:     r != nil || p.hasReplica.Load(),
		Sealed:      p.sealedEpoch.Load() == current.Epoch,
		IsLeader:    r != nil && r.IsLeader(),
		Timestamp:   p.State.Clock(),
		Entries:     account.Entries,
		Used:        account.Used,
		Pinned:      account.Pinned,
		Needed:      demand.Bytes,
		Limit:       max(account.Limit, p.Budget().Entries),
		NeededShare: demand.Pinned,
		Share:       max(p.State.Budget().PinnedLimit, p.Budget().PinnedLimit),
		Evicting:    p.evictions.observe(account),
	}
}
