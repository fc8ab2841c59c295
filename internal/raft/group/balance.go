package group

import (
	"errors"
	"math"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// maxSnapshotWait is how long an entry waits at most for a snapshot that is being written to
	// disk. The cache may overwrite an eighth of itself meanwhile. So with batches of 256 KiB, a
	// disk that takes 2 MiB a second is fast enough.
	maxSnapshotWait = time.Second
	// snapshotPause is the time between two looks for room.
	snapshotPause = time.Millisecond
)

// errRetainsTooMuch ends a snapshot, or a transfer of the state, before it is complete.
var errRetainsTooMuch = errors.New("the overwritten and deleted entries that the snapshot retains do not fit into " +
	"the memory budget; the snapshot begins anew")

// Balance says what a node holds at one moment, how much memory that takes, and how much it may
// take.
type Balance struct {
	fsm.Account
	Log       int64 // the size of the log in bytes, in memory or on disk
	Accounted int64 // the memory of everything that the cache keeps, in bytes
	Budget    int64 // the maximum of Accounted
}

// newBalance returns the balance of a state. The limit for entries is the budget's until the
// members have agreed on one.
func newBalance(a fsm.Account, budget Budget) Balance {
	limit := budget.Entries
	if a.BudgetOf != "" {
		limit = a.Limit
	}
	return Balance{Account: a, Accounted: a.Used + a.Retained + a.Decoded, Budget: withOwn(limit, budget)}
}

// withOwn adds this node's shares for the log and for decoded values to a limit for entries.
func withOwn(limit int64, budget Budget) int64 {
	own := budget.Log + budget.Decoded
	return min(limit, math.MaxInt64-own) + own
}

// balance returns the figures of this moment. The arrived part of an incoming state counts. Until
// that state is complete, the node may take its whole budget, or the limit of the cluster that
// sends the state, if that is larger, up to the maximum of a state. The caller holds mu.
func (m *stateMachine) balance() Balance {
	b := newBalance(m.state.Account(), m.budget())
	b.Log = m.log.Bytes()
	if !m.durable {
		b.Accounted += b.Log
	}
	if m.incoming == nil {
		return b
	}
	b.Accounted += m.incoming.account.Used
	b.Budget = max(b.Budget, withOwn(m.budget().Entries, m.budget()))
	if limit := m.incoming.account.Limit; limit != math.MaxInt64 {
		b.Budget = max(b.Budget, withOwn(min(limit, m.incoming.most), m.budget()))
	}
	return b
}

// awaitSnapshot delays an entry while a snapshot is being written to disk, and the values that the
// snapshot retains leave no room for the entry. So the snapshot comes to its end, however slow the
// disk is, and the disks of a majority set the pace of the writes. In memory, [Replica.reserve]
// does the same.
func (m *stateMachine) awaitSnapshot(bytes int) {
	if !m.durable || m.state.RetainedBytes() == 0 {
		return
	}
	need := min(4*int64(bytes), m.budget().Log/2) // small values take several times their size
	began := time.Now()
	defer func() { m.measure.SnapshotWritten.Add(int64(time.Since(began))) }()
	for time.Since(began) < maxSnapshotWait && m.ctx.Err() == nil {
		b := m.currentBalance()
		if b.Retained == b.Changes || b.Budget-b.Accounted+b.Changes >= need {
			return
		}
		wait.Pause(m.ctx, snapshotPause)
	}
}

func (m *stateMachine) currentBalance() Balance {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.balance()
}

// keepWithinBudget frees retained values if they do not fit any more: first the changes for
// watchers, then the views of users, then the snapshot or the transfer that is under way. The
// caller holds mu, so nobody sees a balance above the budget.
func (m *stateMachine) keepWithinBudget() {
	for m.state.Retains() {
		if b := m.balance(); b.Accounted <= b.Budget {
			return
		}
		if !m.state.DropChanges() && m.state.AbortViews(errRetainsTooMuch) {
			m.endTransfer()
		}
	}
}

// Budget returns the memory budget of this moment.
func (g *Group) Budget() Budget { return *g.budget.Load() }

// SetBudget replaces the memory budget. The entries follow as soon as the leader has logged the new
// budget.
func (g *Group) SetBudget(b Budget) {
	previous := g.budget.Swap(&b)
	g.State.LimitDecoded(b.Decoded)
	g.State.LendFreeMemory(b.Entries)
	g.State.LimitChanges(max(b.Total/changesPart, minChanges))
	if r := g.Replica(); r != nil && r.disk == nil {
		r.log.(*logstore.Ring).SetLimit(b.LogLimit)
		r.trim()
	} else if r != nil && (b.Entries < previous.Entries || b.maxLogFile() < previous.maxLogFile()) {
		r.fitFiles()
	}
}

// maxState returns the size of the largest state that another node may send, in bytes.
func (g *Group) maxState() int64 {
	if g.cfg.MaxState != nil {
		return g.cfg.MaxState()
	}
	return g.Budget().Total
}

// StateBytes returns the memory of the entries, and of those that are arriving with another state.
func (g *Group) StateBytes() int64 {
	bytes := g.State.Account().Used
	if r := g.Replica(); r != nil {
		r.fsm.mu.Lock()
		defer r.fsm.mu.Unlock()
		if in := r.fsm.incoming; in != nil {
			bytes += in.account.Used
		}
	}
	return bytes
}

// LogBytes returns the memory that the log of this node's replica takes.
func (g *Group) LogBytes() int64 {
	if r := g.Replica(); r != nil {
		return r.logBytes()
	}
	return 0
}
