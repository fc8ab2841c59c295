package membership

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

const (
	// makeRoomTimeout is how long a node that wants to join waits while the others evict entries
	// for it. Then it asks again.
	makeRoomTimeout = 2 * time.Second
	// makeRoomPause is the time between two looks whether the node fits.
	makeRoomPause = 5 * time.Millisecond
	// pendingFor is how long the memory budget of a node counts that has asked to join, and is not
	// a member yet.
	pendingFor = 10 * time.Second
	// smallBudgetFor is how long a small budget must last before a warning. When partitioned maps
	// are first used, the members lower their budgets one after the other.
	smallBudgetFor = 5 * time.Second
)

// budgets has the memory budgets that the nodes have reported to this leader. Only the smallest one
// is replicated: it is the limit of the cluster.
//
// The limit is computed and proposed with the mutex held. Otherwise a larger limit could overtake
// that of a node that joins, and the node would join while the others fill up again.
type budgets struct {
	mu    sync.Mutex // guards the fields below
	nodes map[raft.ServerID]budget

	// the member in the last warning, and the one with a small budget, with the time since then
	warnedOf, small string
	smallSince      time.Time
}

// budget is the memory of a node for entries.
type budget struct {
	bytes int64
	until time.Time // until then, the budget counts although the node is not a member
}

// report takes in the budget of a member.
func (b *budgets) report(home *group.Replica, id raft.ServerID, bytes int64) {
	b.update(home, id, budget{bytes: bytes})
}

func (b *budgets) update(home *group.Replica, id raft.ServerID, n budget) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.nodes[id] != n && group.IsPlausible(n.bytes) {
		b.set(home, id, n)
	}
}

// set records the budget of a node, and proposes the limit. It returns the budgets that count, the
// smallest first. The caller holds mu.
func (b *budgets) set(home *group.Replica, id raft.ServerID, n budget) []command.Budget {
	if b.nodes == nil {
		b.nodes = make(map[raft.ServerID]budget)
	}
	b.nodes[id] = n
	settled, logged := home.IsLimitSettled(), home.State().Budget()
	all := b.sorted(home.Servers(), logged)
	if len(all) == 0 {
		return nil
	}
	limit := logged
	limit.Member, limit.Bytes = all[0].Member, all[0].Bytes
	// Repeating the logged limit would keep it unsettled on a busy leader, and then no other limit can rise.
	if limit = home.Budget().Restrict(limit); !settled || limit != logged {
		home.ProposeLimit(limit)
	}
	return all
}

// sorted returns the budgets that count, the smallest first, and forgets the others. A member that
// has not reported yet may have no more than the present limit, so the limit does not rise.
func (b *budgets) sorted(members []raft.Server, limit command.Budget) (all []command.Budget) {
	for _, id := range slices.Sorted(maps.Keys(b.nodes)) {
		if n := b.nodes[id]; time.Now().Before(n.until) ||
			slices.ContainsFunc(members, func(s raft.Server) bool { return s.ID == id }) {
			all = append(all, command.Budget{Member: string(id), Bytes: n.bytes})
		} else {
			delete(b.nodes, id)
		}
	}
	if slices.ContainsFunc(members, func(s raft.Server) bool { return b.nodes[s.ID].bytes == 0 }) {
		all = append(all, limit)
	}
	slices.SortStableFunc(all, func(x, y command.Budget) int { return cmp.Compare(x.Bytes, y.Bytes) })
	return all
}

// check makes the limit follow the members. It warns once if the budget of one member lowers the
// size of the largest write for the whole cluster. A difference of up to a tenth is not worth a
// warning: machines of one kind differ a little in memory.
func (b *budgets) check(home *group.Replica, log hclog.Logger) {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := b.set(home, home.ServerID(), budget{bytes: home.Budget().Capacity})
	if home.IsDurable() || len(all) < 2 {
		return
	}
	own := 1.0 // the fraction of a budget that is the replicated maps' share
	if share := home.Budget().Share; share > 0 {
		own = min(float64(share)/float64(all[0].Bytes), 1)
	}
	maxWrite := func(b command.Budget) int { return group.MaxOperationFor(int64(own * float64(min(b.Bytes, 1<<50)))) }
	node, with, without := all[0].Member, maxWrite(all[0]), maxWrite(all[1])
	switch {
	case 10*with >= 9*without:
		b.warnedOf, b.small = "", ""
	case b.small != node:
		b.small, b.smallSince = node, time.Now()
	case b.warnedOf != node && time.Since(b.smallSince) >= smallBudgetFor:
		b.warnedOf = node
		log.Warn("one node's memory budget lowers the size of the largest write in the cluster",
			"event", "write_size_limited", "node", node, "max_write_bytes", with,
			"max_write_bytes_without_node", without)
	}
}

// ProposeLimit has the limit of the replicated maps logged after this node's budget has changed, if
// this node leads.
func (m *Member) ProposeLimit() {
	if l := m.leading(); l != nil {
		l.budgets.check(m.home, m.cfg.Log)
	}
}

// budgetError is the reason why a node with too little memory cannot join.
type budgetError string

// Error implements error.
func (e budgetError) Error() string { return string(e) }

// makeRoom lowers the limit for entries to the budget of a node that wants to join, so that all
// entries fit there when it joins. If the entries that are never evicted do not fit, it rejects the
// node without evicting anything.
func (b *budgets) makeRoom(ctx context.Context, home *group.Replica, q *JoinRequest) error {
	if !group.IsPlausible(q.Budget) {
		return fmt.Errorf("a budget of %d bytes for entries is below the minimum", q.Budget)
	}
	ctx, cancel := context.WithTimeout(ctx, makeRoomTimeout)
	defer cancel()
	id, proposed := q.serverID(), false
	for {
		settled, account := home.IsLimitSettled(), home.State().Account() // else a larger limit may be in flight
		switch {
		case account.BudgetOf == "": // before this leader's first batch
		case account.Pinned > q.Budget:
			return budgetError(fmt.Sprintf("its memory leaves %d bytes for entries, and the entries that are never "+
				"evicted take %d", q.Budget, account.Pinned))
		case !proposed:
			proposed = true
			b.update(home, id, budget{q.Budget, time.Now().Add(pendingFor)})
		case settled && account.Limit <= q.Budget && home.HasMajority(ctx): // a former leader knows no limit
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the entries take %d bytes, and the node has room for %d", account.Used, q.Budget)
		case <-time.After(makeRoomPause):
		}
	}
}
