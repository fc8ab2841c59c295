package group

import (
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/memory"
)

// maxEvictionDelay is how long operations wait for the group's memory limit to be raised before they evict
// cache entries instead.
const maxEvictionDelay = 500 * time.Millisecond

// limits derives the limits on a group's writes from its memory budget. It implements [proposer.Limits].
type limits struct {
	budget        *atomic.Pointer[memory.Budget]
	state         *fsm.Machine
	clock         *clock.Clock
	maxEntrySize  func() int64
	requestMemory func() // see [Config.RequestMemory]; may be nil

	memoryRequestIndex atomic.Uint64 // index of the last log entry for which requestMemory was called
}

func newLimits(budget *atomic.Pointer[memory.Budget], state *fsm.Machine, clock *clock.Clock,
	maxEntrySize func() int64, requestMemory func()) *limits {
	return &limits{budget: budget, state: state, clock: clock, maxEntrySize: maxEntrySize, requestMemory: requestMemory}
}

// Budget returns the current memory budget.
func (l *limits) Budget() memory.Budget { return *l.budget.Load() }

// MaxEntrySize returns the maximum size of a log entry in bytes.
func (l *limits) MaxEntrySize() int64 { return l.maxEntrySize() }

// MaxVictimListSize returns the maximum size in bytes of a batch's list of eviction candidates: an eighth
// of the smallest log budget in the cluster.
func (l *limits) MaxVictimListSize() int {
	share := min(l.Budget().Log/memory.LogBudgetToLimitRatio, l.maxEntrySize()) * memory.LogBudgetToLimitRatio
	return int(min(command.MaxVictims, max(share/8, 1)))
}

func (l *limits) demand() fsm.Demand { return l.state.Demand(l.clock.Now()) }

// Deferral returns the conditions under which operations in the leader's next batch are deferred, that
// is, retried later instead of failing or evicting cache entries. No operation fails for lack of memory
// while the group's limit can still be raised. If operations were deferred since the last call,
// Deferral also requests a higher limit.
func (l *limits) Deferral() (d command.Deferral) {
	b := l.Budget()
	committed := l.state.Budget()
	if b.PinnedLimit == 0 && committed.PinnedLimit == 0 {
		return 0 // the group does not share memory with other groups
	}
	demand := l.demand()
	requested := l.memoryRequestIndex.Swap(demand.Deferred)
	if demand.Deferred != 0 && demand.Deferred != requested && l.requestMemory != nil {
		l.requestMemory()
	}
	// The leader of the metadata group assigns the limits through the placement table. Apart from
	// b.CanGrow, the limit can rise if this node has not read that table yet (b.PinnedLimit is 0), or if the
	// table grants a higher limit than the one that was last committed to this group's log.
	if b.CanGrow || b.PinnedLimit == 0 || committed.Limit < b.Entries {
		d = command.DeferRejection
		if demand.Since == 0 || l.clock.Now()-demand.Since < int64(maxEvictionDelay) {
			d |= command.DeferEviction
		}
	}
	if b.CanGrowPinned || committed.PinnedLimit < b.PinnedLimit {
		d |= command.DeferPinned
	}
	return d
}
