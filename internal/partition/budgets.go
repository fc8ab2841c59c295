package partition

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/cluster"
	"github.com/inelpandzic/imdgo/internal/group"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/monitor"
)

// The partitions on a node share its memory. The home leader puts their limits into the table, see
// [placement.Memory]. If a node is about to receive another partition, its replicas make room
// first. If a partition reaches its limit while memory is free, its leader waits for a higher one.

const (
	// maxGrow is how long a batch waits for a higher limit. If none has come, no batch waits for
	// the time of growPause.
	maxGrow   = 500 * time.Millisecond
	growPause = 5 * time.Second
	// recentEviction is how long a partition counts as full after an eviction.
	recentEviction = time.Minute
)

// maxLogOnDisk is the maximum size at which a log on disk is trimmed.
const maxLogOnDisk = 64 << 20

// maxStill is how long the first partitions wait for replicated maps that make no room: the user
// may have forbidden evictions.
const maxStill = time.Second

// limits bounds the memory of a partition on each node.
type limits struct {
	Entries int64 // in bytes
	Largest int64 // the size of the largest log entry
	Grows   bool  // the partition can get more for its entries
}

// demand is the need of this node's replica for memory. Times are in nanoseconds since 1970.
type demand struct {
	limits    atomic.Pointer[limits] // nil: the table has said nothing yet
	needed    atomic.Int64           // the limit for which a batch waits; 0: none
	denied    atomic.Int64           // when a batch last waited in vain
	evictions atomic.Uint64
	evicted   atomic.Int64 // when evictions last changed
}

// evicts takes in the number of all evictions, and reports whether some of them are recent.
func (d *demand) evicts(evictions uint64) bool {
	if d.evictions.Swap(evictions) < evictions {
		d.evicted.Store(time.Now().UnixNano())
	}
	return time.Since(time.Unix(0, d.evicted.Load())) < recentEviction
}

// awaitMemory delays a batch that may not fit, for as long as the partition can grow.
func (p *Partition) awaitMemory(ctx context.Context, bytes int, keys func() int) {
	lacks := func(needed int64) bool {
		l := p.demand.limits.Load()
		return l != nil && l.Grows && needed > l.Entries
	}
	// Go rounds allocations up. Keys are only counted near the limit: each takes a byte or more.
	needed, each, m := p.State.Account().Used+int64(bytes+bytes/4), fsm.Cost(32, 0), p.of.member.Load()
	if !lacks(needed+each*int64(bytes)) || m == nil || time.Since(time.Unix(0, p.demand.denied.Load())) < growPause {
		return
	}
	if needed += each * int64(keys()); !lacks(needed) {
		return
	}
	p.demand.needed.Store(needed)
	defer p.demand.needed.Store(0)
	ctx, cancel := context.WithTimeout(ctx, maxGrow)
	defer cancel()
	for ; lacks(needed) && ctx.Err() == nil; wait.Pause(ctx, fillPause) {
		p.of.askOpen(ctx, m) // which makes the home leader look
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		p.demand.denied.Store(time.Now().UnixNano())
	}
}

// share returns the memory for the replicas of this node. While the replicated maps have not made
// room yet, it is less than the user allows. The log of the replicated maps counts with its whole
// part: each new table makes the log longer, so its real size would lead to the next table at once.
func (p *Partitions) share() int64 {
	home := p.cfg.Home.Budget()
	used := p.cfg.Home.State.Account().Used + home.Total() - home.Entries
	return max(min(p.cfg.Budget, p.cfg.Total-used), 0)
}

// takeShare leaves the rest of the memory budget to the replicated maps.
func (p *Partitions) takeShare() {
	former := p.cfg.Home.Budget()
	if !p.shares.CompareAndSwap(false, true) {
		return
	}
	rest := group.NewBudget(p.cfg.Total-p.cfg.Budget, former.Explicit, p.cfg.Dir != "")
	p.cfg.Home.SetBudget(rest)
	p.cfg.Log.Info("the partitioned maps take their part of the memory budget; replicated maps may evict entries",
		"event", "partitions_take_memory", "partitioned", p.cfg.Budget, "replicated", rest.Total())
}

// limit applies the limits in a table to this node's replicas.
func (p *Partitions) limit(m *cluster.Member, t *table) {
	all := group.NewBudget(p.cfg.Budget, true, false)
	self, replicas, free := p.self(m), int64(0), all.Entries
	for _, r := range t.Rows {
		if r.isVoter(self) {
			replicas, free = replicas+1, free-r.Limits.Entries
		}
	}
	for i, q := range p.All() {
		l := t.Rows[i].Limits
		b := group.Budget{
			Entries:  l.Entries,
			Log:      all.Log,
			LogLimit: all.LogLimit / max(replicas, 1),
			Largest:  l.Largest,
			Decoded:  max(all.Decoded+min(free, 0), 0) / max(replicas, 1), // see placement.Reserve
			Explicit: true,
		}
		if p.cfg.Dir != "" { // a snapshot writes the whole state, so the log may grow by as much before
			b.LogLimit = min(maxLogOnDisk, max(l.Entries, all.Entries/Fewest))
		}
		if b != q.Budget() {
			q.SetBudget(b)
		}
		if r := q.Replica(); r != nil {
			m.LimitFixed(r)
		}
		q.demand.limits.Store(&l) // last, so that a waiting batch takes the limit along
	}
}

// otherLogs returns the size of the logs of all other partitions on this node.
func (p *Partition) otherLogs() (bytes int64) {
	for _, q := range p.of.All() {
		if q != p {
			bytes += q.LogBytes()
		}
	}
	return bytes
}

// maxState returns the size of the largest state of the partition that this node may receive. The
// states of all partitions share the memory for partitions.
func (p *Partition) maxState() int64 {
	left := p.of.cfg.Budget
	for _, q := range p.of.All() {
		if q != p {
			left -= q.StateBytes()
		}
	}
	return left
}

// hasSpace reports whether the replicated maps have made room for the first partitions, or make no
// more.
func (l *leading) hasSpace(k *look) bool {
	space := int64(0)
	for _, s := range k.shares {
		space += s
	}
	if space > l.space {
		l.space, l.grew = space, time.Now()
	}
	return !k.waits || time.Since(l.grew) > maxStill
}

// measure finds out how full the nodes and the partitions are.
func (l *leading) measure(t *table, k *look) {
	k.capacity, k.usage = make(map[string]int64), make([]placement.Usage, len(t.Rows))
	k.evicts, k.voters = make([]bool, len(t.Rows)), t.holders(nil)
	for node, share := range k.shares {
		k.capacity[node] = group.NewBudget(min(share, placement.MaxBytes), true, false).Entries
	}
	raise := func(to *int64, reported int64) { *to = max(*to, min(reported, placement.MaxBytes)) }
	for i, r := range t.Rows {
		u := &k.usage[i]
		if u.Limit = r.Limits.Entries; i < len(l.usage) && k.leader(i, r.Generation) == "" {
			u.Used, u.Pinned = l.usage[i].Used, l.usage[i].Pinned // the copies may be reading their files
		}
		for _, copies := range k.nodes {
			if i < len(copies) && copies[i].Replica {
				raise(&u.Used, copies[i].Used)
				raise(&u.Pinned, copies[i].Pinned)
				raise(&u.Needed, copies[i].Needed)
				raise(&u.Enforced, copies[i].Enforced)
				k.evicts[i] = k.evicts[i] || copies[i].Evicts
			}
		}
	}
	l.usage, k.memory = k.usage, placement.NewMemory(k.capacity, k.usage)
}

// holders returns the nodes that hold each partition, or shall hold it. want may be nil.
func (t *table) holders(want [][]string) (holders [][]string) {
	for i, r := range t.Rows {
		if holders = append(holders, r.Voters); want != nil {
			holders[i] = slices.Concat(r.Voters, want[i])
		}
	}
	return holders
}

// setLimits puts the next limits into the table. It reports whether they differ.
func (k *look) setLimits(next *table) (changed bool) {
	holders := next.holders(k.want)
	for i, entries := range k.memory.Limits(holders) {
		old := next.Rows[i].Limits
		now := limits{entries, math.MaxInt64, k.memory.CanGrow(holders, i, placement.Usage{Limit: entries}.Next())}
		for _, node := range holders[i] {
			largest := old.Largest
			if share, ok := k.shares[node]; ok {
				largest = group.NewBudget(share, true, false).LogLimit
			}
			now.Largest = min(now.Largest, largest)
		}
		if now.Largest <= old.Largest+old.Largest/16 {
			now.Largest = min(now.Largest, old.Largest)
		}
		next.Rows[i].Limits, changed = now, changed || now != old
	}
	return changed
}

// describeMemory says which partitions are full, and which find no room.
func (k *look) describeMemory(t *table, rows []monitor.Partition) {
	roomy, spare := 0, int64(0)
	for i, u := range k.usage {
		if spare -= u.Pinned; !k.evicts[i] && k.memory.CanGrow(k.voters, i, 2*u.Used) {
			roomy++
		}
	}
	for _, m := range k.living {
		spare += k.capacity[m.ID]
	}
	for i, r := range t.Rows {
		u := k.usage[i]
		rows[i].Full = 2*roomy >= len(rows) && (k.evicts[i] || u.Used > 0 && u.IsFull() && !r.Limits.Grows)
		rows[i].NoRoom = k.fitting[i] < rows[i].Wanted ||
			t.Copies == 1 && len(k.living) > 1 && u.Pinned > 0 && spare < k.capacity[r.Voters[0]]
	}
}
