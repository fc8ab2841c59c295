// Package budget decides the cluster's memory limit, which is the smallest memory budget of any member, and whether
// a joining node has enough memory. It runs on the leader of the metadata group.
package budget

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// shrinkTimeout bounds the eviction of entries for a joining node. The node retries after a timeout.
	shrinkTimeout = 2 * time.Second
	// shrinkPollInterval is how often the leader checks whether that eviction is complete.
	shrinkPollInterval = 5 * time.Millisecond
	// pendingBudgetTTL is how long the memory budget of a joining node restricts the cluster's memory limit
	// while the node is not a member yet.
	pendingBudgetTTL = 10 * time.Second
	// smallBudgetGrace is how long one member's budget must remain much smaller than the others before the
	// leader warns about it. When partitioned maps are first used, the members lower their budgets one by
	// one, so brief differences are normal.
	smallBudgetGrace = 5 * time.Second
)

// A Tracker holds the memory budgets that nodes reported to the leader during one term. The smallest of them is the
// cluster's memory limit, and only that limit is replicated. The zero value is ready to use.
//
// The limit is computed and proposed with mu held. Otherwise a larger limit, computed earlier, could be
// proposed after the limit for a joining node, and the cache would grow beyond that node's budget while it
// joins.
type Tracker struct {
	mu    sync.Mutex // guards the fields below
	nodes map[transport.NodeID]budget

	// lastWarnedNode is the member named in the last warning about a small budget. smallNode is the member
	// whose budget has been much smaller than the others since smallSince. Each is "" if there is no such
	// member.
	lastWarnedNode, smallNode string
	smallSince                time.Time
}

// budget is the memory that a node can use for cache entries.
type budget struct {
	bytes  int64
	expiry time.Time // until this time, the budget applies even if the node is not a member
}

// Report records a member's budget.
func (t *Tracker) Report(metadata *group.Replica, id transport.NodeID, bytes int64) {
	t.update(metadata, id, budget{bytes: bytes})
}

func (t *Tracker) update(metadata *group.Replica, id transport.NodeID, n budget) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.nodes[id] != n && memory.IsPlausible(n.bytes) {
		t.setLocked(metadata, id, n)
	}
}

// setLocked records a node's budget and proposes the resulting limit. It returns all budgets in ascending order.
// The caller must hold mu.
func (t *Tracker) setLocked(metadata *group.Replica, id transport.NodeID, n budget) []command.Budget {
	if t.nodes == nil {
		t.nodes = make(map[transport.NodeID]budget)
	}
	t.nodes[id] = n
	settled := metadata.Proposer.IsLimitSettled()
	committedLimit := metadata.State().Budget()
	all := t.sorted(metadata.Servers(), committedLimit)
	if len(all) == 0 {
		return nil
	}
	limit := committedLimit
	limit.Member = all[0].Member
	limit.Bytes = all[0].Bytes
	// Do not propose an unchanged limit. On a busy leader, a proposal would then always be in flight, and the
	// limits of the partitions cannot be raised while it is.
	limit = metadata.Budget().Restrict(limit)
	if !settled || limit != committedLimit {
		metadata.Proposer.ProposeLimit(limit)
	}
	return all
}

// sorted returns the budgets of members and joining nodes in ascending order, and deletes those of all
// other nodes. If a member has not reported its budget yet, the result includes the current limit in its
// place, because that member may not have room for more.
func (t *Tracker) sorted(members group.Servers, limit command.Budget) (all []command.Budget) {
	for _, id := range slices.Sorted(maps.Keys(t.nodes)) {
		if n := t.nodes[id]; time.Now().Before(n.expiry) || members.Contains(id) {
			all = append(all, command.Budget{Member: string(id), Bytes: n.bytes})
		} else {
			delete(t.nodes, id)
		}
	}
	if slices.ContainsFunc(members.IDs(), func(id transport.NodeID) bool { return t.nodes[id].bytes == 0 }) {
		all = append(all, limit)
	}
	slices.SortStableFunc(all, func(a, b command.Budget) int { return cmp.Compare(a.Bytes, b.Bytes) })
	return all
}

// Reconcile updates the limit to match the current members. It warns once if a single member's budget
// lowers the maximum write size of the whole cluster. It ignores differences of up to 10 %, because
// machines of the same type vary slightly in memory.
func (t *Tracker) Reconcile(metadata *group.Replica, log hclog.Logger) {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := t.setLocked(metadata, metadata.ID(), budget{bytes: metadata.Budget().Capacity})
	if metadata.IsDurable() || len(all) < 2 {
		return
	}
	fraction := 1.0 // the fraction of a budget that is reserved for the replicated maps
	if share := metadata.Budget().PinnedLimit; share > 0 {
		fraction = min(float64(share)/float64(all[0].Bytes), 1)
	}
	maxWrite := func(b command.Budget) int {
		return memory.MaxOperationFor(int64(fraction * float64(min(b.Bytes, 1<<50))))
	}
	node := all[0].Member
	maxWriteWithNode := maxWrite(all[0])
	maxWriteWithoutNode := maxWrite(all[1])
	switch {
	case 10*maxWriteWithNode >= 9*maxWriteWithoutNode:
		t.lastWarnedNode = ""
		t.smallNode = ""
	case t.smallNode != node:
		t.smallNode = node
		t.smallSince = time.Now()
	case t.lastWarnedNode != node && time.Since(t.smallSince) >= smallBudgetGrace:
		t.lastWarnedNode = node
		log.Warn("small memory budget limits the cluster's maximum write size",
			"event", "write_size_limited", "node", node, "max_write_bytes", maxWriteWithNode,
			"max_write_bytes_without_node", maxWriteWithoutNode)
	}
}

// TooSmallError reports that a node lacks the memory to join.
type TooSmallError string

// Error implements error.
func (e TooSmallError) Error() string { return string(e) }

// ShrinkToFit lowers the memory limit to the budget of a joining node, and waits until the cached data fits
// in that budget. If the pinned (non-evictable) entries alone do not fit, it rejects the node without
// evicting anything.
func (t *Tracker) ShrinkToFit(ctx context.Context, metadata *group.Replica, id transport.NodeID, bytes int64) error {
	if !memory.IsPlausible(bytes) {
		return fmt.Errorf("memory budget of %d bytes is below the minimum", bytes)
	}
	ctx, cancel := context.WithTimeout(ctx, shrinkTimeout)
	defer cancel()
	proposed := false
	for {
		settled := metadata.Proposer.IsLimitSettled() // a larger limit may be in flight
		account := metadata.State().Account()
		switch {
		case account.BudgetMember == "": // wait until this leader's first batch sets a limit
		case account.Pinned > bytes:
			return TooSmallError(fmt.Sprintf("memory budget of %d bytes is too small for "+
				"the entries that are never evicted, which use %d", bytes, account.Pinned))
		case !proposed:
			proposed = true
			t.update(metadata, id, budget{bytes, time.Now().Add(pendingBudgetTTL)})
		case settled && account.Limit <= bytes && metadata.HasQuorum(ctx): // a deposed leader's limit may be stale
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("timed out applying the node's memory budget of %d bytes; entries use %d", bytes,
				account.Used)
		case <-time.After(shrinkPollInterval):
		}
	}
}
