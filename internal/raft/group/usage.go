package group

import (
	"errors"
	"math"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/memory"
)

// errSnapshotOverBudget aborts a snapshot that is being written or sent, if the overwritten values that are
// kept for it exceed the memory budget.
var errSnapshotOverBudget = errors.New(
	"snapshot aborted: retained copies of overwritten values exceed the memory budget")

// Usage describes a group's contents, its current memory usage and its budget.
type Usage struct {
	fsm.Account
	Log       int64 // size of the log in bytes, in memory or on disk
	Accounted int64 // total memory in use, in bytes
	Budget    int64 // memory limit in bytes; Accounted stays within it
	Reserve   int64 // [memory.Budget.LogReserve] while the group may use it, and otherwise 0
}

// Extend raises Budget by as much of reserve as Accounted needs.
func (u *Usage) Extend(reserve int64) { u.Budget += min(max(u.Accounted-u.Budget, 0), reserve) }

// newUsage returns the memory usage of a state. Until the members have agreed on a memory limit for cache
// entries, the local budget applies.
func newUsage(a fsm.Account, budget memory.Budget) Usage {
	limit := budget.Entries
	if a.BudgetMember != "" {
		limit = a.Limit
	}
	return Usage{Account: a, Accounted: a.Used + a.Retained + a.Decoded, Budget: totalLimit(limit, budget)}
}

// totalLimit returns the total memory that a group may use: limit, its memory limit for cache entries, plus
// this node's budgets for the log and for node-local data.
func totalLimit(limit int64, budget memory.Budget) int64 {
	overhead := budget.Log + budget.Local
	return min(limit, math.MaxInt64-overhead) + overhead
}

// usageLocked returns the current memory usage, including the received part of an incoming snapshot. Until
// that snapshot is installed, the agreed limit for cache entries is relaxed: the node may use its whole
// local budget, or the limit stored in the snapshot if that is larger, up to the maximum snapshot size. The
// caller must hold m.mu.
func (m *stateMachine) usageLocked() Usage {
	u := newUsage(m.group.State.Account(), m.group.Budget())
	u.Log = m.replica.log.Bytes()
	if !m.replica.IsDurable() {
		u.Accounted += u.Log
	}
	if m.usesLogReserve.Load() {
		u.Reserve = m.group.Budget().LogReserve
	}
	if m.incoming == nil {
		u.Extend(u.Reserve)
		return u
	}
	u.Accounted += m.incoming.account.Used
	u.Budget = max(u.Budget, totalLimit(m.group.Budget().Entries, m.group.Budget()))
	if limit := m.incoming.account.Limit; limit != math.MaxInt64 {
		u.Budget = max(u.Budget, totalLimit(min(limit, m.incoming.limit), m.group.Budget()))
	}
	u.Extend(u.Reserve)
	return u
}

func (m *stateMachine) usage() Usage {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.usageLocked()
}

// keepWithinBudget frees overwritten values until the memory usage is within the budget. It first ends
// any checksum, then drops the change events queued for watchers, then aborts the point-in-time views that users have
// open, and finally aborts the snapshot being written or sent. The caller must hold m.mu, so that no other goroutine
// observes usage above the budget.
func (m *stateMachine) keepWithinBudget() {
	for m.group.State.Balancer.Retains() {
		u := m.usageLocked()
		if u.Accounted <= u.Budget {
			return
		}
		if len(m.checksums) > 0 {
			m.endChecksums()
			continue
		}
		dropped := m.group.State.ChangeLogs.Drop()
		if dropped {
			continue
		}
		abortedSnapshot := m.group.State.Views.Abort(errSnapshotOverBudget)
		if abortedSnapshot && m.currentTransfer() != nil {
			m.logAbortedTransfer(u.Log + u.Retained)
			m.finishTransfer()
		}
	}
}

// logBytes returns the memory used by an in-memory log and by the overwritten values that a snapshot
// transfer retains. It takes no lock that Apply holds.
func (m *stateMachine) logBytes() int64 {
	if m.replica.IsDurable() {
		return m.retainedBytes()
	}
	return m.retainedBytes() + m.replica.log.Bytes()
}

// maxEvictionDelay is how long operations wait for the group's memory limit to be raised before they evict
// cache entries instead.
const maxEvictionDelay = 500 * time.Millisecond

// MaxEntrySize returns the maximum size of a log entry in bytes. With the next two methods, it implements
// [proposer.Limits].
func (g *Group) MaxEntrySize() int64 { return g.role.maxEntrySize() }

// MaxVictimListSize returns the maximum size in bytes of a batch's list of eviction candidates: an eighth
// of the smallest log budget in the cluster.
func (g *Group) MaxVictimListSize() int {
	share := min(g.Budget().Log/memory.LogBudgetToLimitRatio, g.MaxEntrySize()) * memory.LogBudgetToLimitRatio
	return int(min(command.MaxVictims, max(share/8, 1)))
}

// Deferral returns the conditions under which operations in the leader's next batch are deferred, that
// is, retried later instead of failing or evicting cache entries. No operation fails for lack of memory
// while the group's limit can still be raised. If operations were deferred since the last call,
// Deferral also requests a higher limit.
func (g *Group) Deferral() (d command.Deferral) {
	b := g.Budget()
	committed := g.State.Budget()
	if b.PinnedLimit == 0 && committed.PinnedLimit == 0 {
		return 0 // the group does not share memory with other groups
	}
	demand := g.Demand()
	requested := g.memoryRequestIndex.Swap(demand.Deferred)
	if demand.Deferred != 0 && demand.Deferred != requested && g.cfg.RequestMemory != nil {
		g.cfg.RequestMemory()
	}
	// The leader of the metadata group assigns the limits through the placement table. Apart from
	// b.CanGrow, the limit can rise if this node has not read that table yet (b.PinnedLimit is 0), or if the
	// table grants a higher limit than the one that was last committed to this group's log.
	if b.CanGrow || b.PinnedLimit == 0 || committed.Limit < b.Entries {
		d = command.DeferRejection
		if demand.Since == 0 || g.Clock.Now()-demand.Since < int64(maxEvictionDelay) {
			d |= command.DeferEviction
		}
	}
	if b.CanGrowPinned || committed.PinnedLimit < b.PinnedLimit {
		d |= command.DeferPinned
	}
	return d
}
