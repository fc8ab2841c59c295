package partition

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// The partitions on a node and the replicated maps share the node's memory budget. The metadata leader
// computes a memory limit for each group and stores it in the placement table; see [placement.Memory]. Each
// group's leader then appends its limit to the group's Raft log. If a write exceeds a limit that can still
// be raised, the write is deferred and the metadata leader is woken to raise the limit.

const (
	// evictionWindow is how long a partition counts as full after an eviction.
	evictionWindow = time.Minute
)

// budgetInputs holds the values from which the metadata group's memory budget is computed.
type budgetInputs struct {
	total         int64  // the node's memory budget, in bytes
	hasPartitions bool   // the cluster has partitions, or is creating them
	replicated    limits // the limits of the replicated maps; zero until there is a placement table
}

// guardedMemory serializes changes to the inputs, so that the metadata group's budget always reflects the last
// change.
type guardedMemory struct {
	mu sync.Mutex
	budgetInputs
}

// changeMemory applies a change to the metadata group's budget.
func (p *Partitions) changeMemory(change func(*budgetInputs)) {
	before, after := p.storeMemory(change)
	if m := p.member.Load(); m != nil && after != before {
		m.ProposeLimit()
	}
	if after.hasPartitions && !before.hasPartitions {
		partitioned := p.partitionedBytes(after.total)
		p.cfg.Log.Info("partitioned and replicated maps now share the memory budget", "event",
			"partition_memory_reserved", "partitioned_bytes", partitioned, "replicated_bytes", after.total-partitioned)
	}
}

// storeMemory applies change and recomputes the metadata group's budget. It returns the values before and
// after the change.
func (p *Partitions) storeMemory(change func(*budgetInputs)) (before, after budgetInputs) {
	p.memory.mu.Lock()
	defer p.memory.mu.Unlock()
	before = p.memory.budgetInputs
	change(&p.memory.budgetInputs)
	after = p.memory.budgetInputs
	if after == before {
		return before, after
	}
	b := memory.NewBudget(after.total, p.storage.isDurable())
	if after.hasPartitions {
		b, _ = p.splitBudget(after.total)
		b.Entries = b.Capacity
	}
	if l := after.replicated; l.Share > 0 {
		b.Entries = l.Entries
		b.PinnedLimit = l.Share
		b.CanGrow = l.CanGrow
	}
	p.cfg.Metadata.SetBudget(b)
	return before, after
}

// Resize replaces the node's memory budget. The metadata leader adjusts the limits after the node's next
// health report.
func (p *Partitions) Resize(total int64) {
	p.changeMemory(func(m *budgetInputs) { m.total = total })
	wait.Notify(p.budgetChanged)
}

// partitionedBytes returns the partitions' share of a memory budget. The replicated maps always keep a
// minimum share, because the placement table is stored in one of them.
func (p *Partitions) partitionedBytes(total int64) int64 {
	return total - max(int64(float64(total)*(100-p.cfg.Percent)/100), min(total/2, memory.MinBudget))
}

func (p *Partitions) splitBudget(total int64) (replicated, partitions memory.Budget) {
	return memory.SplitBudget(total, p.partitionedBytes(total), p.storage.isDurable())
}

// RequestMemory tells the metadata leader to reconsider the memory limits. It is called when a group that
// this node leads has deferred a write for lack of memory.
func (p *Partitions) RequestMemory() { wait.Notify(p.memoryRequests) }

// sendMemoryRequests sends a request to the metadata leader after each call of RequestMemory, until ctx is
// done.
func (p *Partitions) sendMemoryRequests(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.memoryRequests:
			p.requestCreate(ctx) // the table already exists, so this only wakes the leader
			wait.Sleep(ctx, busyInterval)
		}
	}
}

// applyLimits applies the table's limits to this node's replicas.
func (p *Partitions) applyLimits(m *membership.Member, t *placementTable) {
	_, all := p.splitBudget(p.cfg.Metadata.Budget().Total)
	self := p.self(m)
	replicas := int64(0)
	free := all.Capacity - t.Replicated.Entries
	for _, r := range t.Rows {
		if r.isVoter(self) {
			replicas++
			free -= r.Limits.Entries
		}
	}
	for i, q := range p.All() {
		l := t.Rows[i].Limits
		b := all
		b.Entries = l.Entries
		b.PinnedLimit = l.Share
		b.CanGrow = l.CanGrow
		b.CanGrowPinned = l.CanGrowShare
		b.LogLimit = p.storage.logLimit(all.LogLimit/max(replicas, 1), max(l.Entries, all.Entries/int64(len(t.Rows))))
		b.MaxLogEntry = l.MaxLogEntry
		b.Local = max(all.Local+min(free, 0), 0) / max(replicas, 1) // see placement.Reserve
		if b != q.Budget() {
			q.SetBudget(b)
		}
		if r := q.Replica(); r != nil {
			m.ProposePartitionLimit(r)
		}
	}
}

// evictionTracker detects whether this node's replica is evicting entries.
type evictionTracker struct {
	count        atomic.Uint64 // total number of evictions at the last report
	lastEviction atomic.Int64  // when count last increased, in Unix nanoseconds

	usedWhenFull atomic.Int64 // the replica's size at that time, in bytes
	used         atomic.Int64 // its size at the last report
}

// observe records the replica's current memory usage. It reports whether the replica is full: it has evicted
// cache entries recently, and has not shrunk much since.
func (e *evictionTracker) observe(a fsm.Account) bool {
	previous := e.used.Swap(a.Used)
	evictions := e.count.Swap(a.Evictions)
	if evictions < a.Evictions {
		e.lastEviction.Store(time.Now().UnixNano())
		e.usedWhenFull.Store(max(previous, a.Used)) // the replica may have been cleared since
	}
	// Allow for 25% of shrinkage, because the size of a full replica varies with the sizes of the evicted
	// entries.
	full := e.usedWhenFull.Load()
	return time.Since(time.Unix(0, e.lastEviction.Load())) < evictionWindow && a.Used > full-full/4
}
