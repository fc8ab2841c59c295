package fsm

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// A Planner tells the leader what the next log entry must do besides its operations: remove expired entries, evict
// others, or continue the rebuild of an index. It does not change the replicated state.
type Planner struct {
	mu         *sync.Mutex // the machine's mutex
	state      *state
	worklist   *worklist
	clock      *atomic.Int64   // the published copy of state.clock
	byteGrowth *growthEstimate // the limiter corrects it after each log entry
}

// Clock returns the applied clock, which the next log entry's timestamp must not precede. It takes no lock.
func (p *Planner) Clock() int64 { return p.clock.Load() }

// Budget returns the memory budget that the leader logged most recently.
func (p *Planner) Budget() command.Budget {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state.budget
}

// Due reports whether, at cluster time now, the leader should log the removal of expired entries
// even though no operation needs their memory. Removal is batched in ticks of 250 ms: an entry is
// due at the end of the tick in which it expires.
func (p *Planner) Due(now int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.worklist.expiries.Due(now)
}

// HasExpiringEntries reports whether any entry has an expiry time. If so, the leader must advance the
// cluster clock even when there are no writes.
func (p *Planner) HasExpiringEntries() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.worklist.expiries.Len() > 0
}

// NextDue returns the earliest cluster time at which [Planner.Due] can report true, assuming no
// further writes. It returns false if no entry has an expiry time.
func (p *Planner) NextDue() (at int64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.worklist.expiries.NextDue()
}

// RebuildingIndex reports whether the key index of any map is being rebuilt. A rebuild is
// incremental and advances with each applied log entry.
func (p *Planner) RebuildingIndex() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.worklist.busy, func(s *mapState) bool { return s.entries.Rebuilding() })
}

// AddVictims appends to v the entries that the next log entry may evict, given the size of its
// operations in bytes. Only the leader calls it, so the leader's eviction policies choose the
// victims even if those of other nodes would disagree.
//
// Victims that go unused are proposed again by the next call, ahead of the other entries of their
// map. If v fills up with too few victims, the affected operations return [command.Retry] and their
// origin resubmits them.
func (p *Planner) AddVictims(v *command.Victims, bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer v.Done()
	defer p.worklist.resetProposals()
	need := p.state.used - p.state.target
	if p.state.used > p.state.target {
		need = min(need, maxShrinkEntries*p.state.used/max(p.state.entries, 1)+1)
	}
	if bytes > 0 {
		need = max(need, p.state.used+p.byteGrowth.estimate(bytes)-p.state.limit)
	}
	limit := v.MaxBytes
	v.MaxBytes = limit / 2 // leave space for maps that are at their own limits
	if need > 0 {
		p.worklist.rerank(p.state.version)
		p.worklist.addOldestVictims(v, need)
	}
	v.MaxBytes = limit
	for _, s := range p.worklist.busy { // list these victims last, because victims are evicted in list order
		s.addVictimsForLimits(v, bytes)
	}
}

// Shrinking reports whether a lowered limit requires the leader to evict entries even when there
// are no writes.
func (p *Planner) Shrinking() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state.used > p.state.target && p.state.used > p.state.pinned {
		return true
	}
	return slices.ContainsFunc(p.worklist.busy, (*mapState).needsShrinking)
}
