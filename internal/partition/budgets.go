package partition

import (
	"context"
	"errors"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/wait"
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

// awaitMemory delays a batch that may not fit, for as long as the partition can grow.
func (p *Partition) awaitMemory(ctx context.Context, bytes int, keys func() int) {
	lacks := func(needed int64) bool {
		l := p.demand.limits.Load()
		return l != nil && l.CanGrow && needed > l.Entries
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
		p.of.askOpen(ctx) // which makes the home leader look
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

// limit applies the limits in a table to this node's replicas.
func (p *Partitions) limit(m *membership.Member, t *table) {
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
			Largest:  l.MaxLogEntry,
			Decoded:  max(all.Decoded+min(free, 0), 0) / max(replicas, 1), // see placement.Reserve
			Explicit: true,
		}
		if p.cfg.Dir != "" { // a snapshot writes the whole state, so the log may grow by as much before
			b.LogLimit = min(maxLogOnDisk, max(l.Entries, all.Entries/int64(len(t.Rows))))
			b.LogFile = group.LogFileFor(p.cfg.Budget / max(replicas, 1))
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

// evicts reports whether the replica has evicted entries recently, and has not shrunk since.
func (d *demand) evicts(a fsm.Account) bool {
	previous := d.used.Swap(a.Used)
	if d.evictions.Swap(a.Evictions) < a.Evictions {
		d.evicted.Store(time.Now().UnixNano())
		d.usedWhenFull.Store(max(previous, a.Used)) // it may have been cleared since the eviction
	}
	// The size of a full replica varies with the sizes of the evicted entries.
	full := d.usedWhenFull.Load()
	return time.Since(time.Unix(0, d.evicted.Load())) < recentEviction && a.Used > full-full/4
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
