package loader

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/node"
	entries "github.com/inelpandzic/imdgo/internal/store"
)

// If the cluster cannot take a reloaded value, and that equals the stored one, the node revalidates its entry: it
// notes the start of the load in the entry, and returns the entry for a while longer.

// A revalidation lasts for a random time between these limits, so that keys drift apart. Its start is rounded down to
// a second, so it ends after 30 to 59 s. A MaxStaleness above a minute multiplies them by its number of minutes, up to
// maxRevalidationFactor, which keeps them far below the range of an [entries.Validation].
const (
	minRevalidation       = 31 * time.Second
	maxRevalidation       = 59 * time.Second
	maxRevalidationFactor = 60
)

// A revalidationClock dates revalidations in the node's own time, because the cluster's may be unknown.
type revalidationClock struct {
	origin node.Moment
	latest atomic.Int64 // the second of the latest revalidation; it advances under Group.mu
}

// revalidate revalidates the entry of c if that holds the loaded value, and reports whether it did.
func (f *fetch) revalidate(c *call) bool {
	e, found := c.shard.Peek(c.Key)
	willBeFound := found && (e.Version == c.Version || c.shard.Outage() != 0) // see findRevalidated
	if !willBeFound || f.guarantee.Linearizable {
		return false
	}
	stored, err := f.schema.Adapt(e.Format, e.Bytes)
	if err != nil || !f.plan.Equal(stored, c.loaded.Bytes) {
		return false
	}
	g := f.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if c.superseded {
		return false
	}
	clock := &g.revalidations
	second := int64((g.host.Since(clock.origin) - g.host.Since(c.start)) / time.Second)
	clock.latest.Store(max(clock.latest.Load(), second))
	c.shard.SetValidation(e, entries.RevalidatedAt(second))
	f.dropLocal(c)
	return true
}

// revalidationAge returns the time since an entry was revalidated, which is infinite if it never was, and whether that
// revalidation still lasts.
func (l *loader) revalidationAge(key string, v entries.Validation) (age time.Duration, lasts bool) {
	clock := &l.group.revalidations
	second, ok := v.Second(clock.latest.Load())
	if !ok {
		return math.MaxInt64, false
	}
	age = l.group.host.Since(clock.origin) - time.Duration(second)*time.Second
	random := xxhash.Sum64String(key) * uint64(2*second+1) >> 1
	lifetime := minRevalidation + time.Duration(random)%(maxRevalidation-minRevalidation)
	lifetime *= min(max(l.guarantee.Staleness/time.Minute, 1), maxRevalidationFactor)
	return age, age < min(lifetime, l.maxStaleness())
}

// findRevalidated completes a lookup that has missed during an outage, because no leader confirms the map's
// MaxStaleness, or because a partition's replica lags. The data source may have confirmed the entry instead.
func (l *loader) findRevalidated(h *hit) {
	if h.Found() || h.shard.Outage() == 0 {
		return
	}
	e, found := h.shard.Peek(h.Key)
	if !found {
		return
	}
	if _, lasts := l.revalidationAge(h.Key, h.shard.Validation(e)); lasts {
		h.Entry = e
	}
}
