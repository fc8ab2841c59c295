package group

import (
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// maxEvictionDelay is how long operations wait for the group's memory limit to be raised before they evict
// cache entries instead.
const maxEvictionDelay = 500 * time.Millisecond

// Demand returns the memory limits that the group needs for its recently deferred operations. An operation
// is deferred if it does not fit in the current limit while a higher one is expected; its sender then
// retries.
func (g *Group) Demand() fsm.Demand { return g.State.Demand(g.Clock.Now()) }

// nextDeferral returns the conditions under which operations in the leader's next batch are deferred, that
// is, retried later instead of failing or evicting cache entries. No operation fails for lack of memory
// while the group's limit can still be raised. If operations were deferred since the last call,
// nextDeferral also requests a higher limit.
func (g *Group) nextDeferral() (d command.Deferral) {
	b, committed := g.Budget(), g.State.Budget()
	if b.PinnedLimit == 0 && committed.PinnedLimit == 0 {
		return 0 // the group does not share memory with other groups
	}
	demand := g.Demand()
	if g.memoryRequestIndex.Swap(demand.Deferred) != demand.Deferred && demand.Deferred != 0 &&
		g.cfg.RequestMemory != nil {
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
