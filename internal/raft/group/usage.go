package group

import (
	"errors"
	"math"

	"github.com/inelpandzic/imdgo/fsm"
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

// keepWithinBudget frees overwritten values until the memory usage is within the budget. It first drops the
// change events queued for watchers, then aborts the point-in-time views that users have open, and finally
// aborts the snapshot being written or sent. The caller must hold m.mu, so that no other goroutine observes
// usage above the budget.
func (m *stateMachine) keepWithinBudget() {
	for m.group.State.Balancer.Retains() {
		u := m.usageLocked()
		if u.Accounted <= u.Budget {
			return
		}
		if m.group.State.ChangeLogs.Drop() {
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
