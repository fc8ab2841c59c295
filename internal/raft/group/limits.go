package group

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/memory"
)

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
