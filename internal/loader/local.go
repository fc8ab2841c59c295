package loader

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	entries "github.com/inelpandzic/imdgo/internal/store"
)

// This file keeps and finds node-local values. One rule decides whether such a value is valid, whatever the reason for
// keeping it: the node must show, at each use, that neither its key nor its tags have changed since its load started.
// The cache accounts for this node's own writes, and findLocal for those of the cluster.

// keep deals with the values of calls that the cluster has not taken. Each revalidates its entry if that is equal, and
// otherwise enters the node-local cache, if this node would see its key change. With a short MaxStaleness it does both,
// because a revalidation ends up to a second early.
func (f *fetch) keep(calls []*call) {
	for _, c := range calls {
		isRevalidated := f.revalidate(c)
		if isRevalidated && f.maxStaleness() > local.MaxTTL {
			continue
		}
		added := false
		if f.canKeep(c) {
			added = f.addLocal(c, f.newLocalValue(c, local.MaxTTL))
		}
		mayHaveEntry := c.Found() || c.period.Outage != 0 // in an outage, the lookup may have missed it
		isNewer := c.isReload || (added && mayHaveEntry)
		if isNewer && !isRevalidated {
			f.supersede(c)
		}
	}
}

func (f *fetch) canKeep(c *call) bool {
	seesChanges := c.period.HasReplica || c.period.Outage != 0
	return seesChanges && c.period == c.shard.Period() && f.maxStaleness() != 0
}

// keepShadows adds values that stand in for the entries of another release to the node-local cache.
func (f *fetch) keepShadows(calls []*call) {
	for _, c := range calls {
		v := f.newLocalValue(c, f.refreshAfter) // a shadow expires instead of being refreshed
		v.ShadowIn = c.shard
		f.addLocal(c, v)
	}
}

// newLocalValue returns the loaded value of c. Its TTL is at most maxTTL, unless that is 0.
func (f *fetch) newLocalValue(c *call, maxTTL time.Duration) *local.Value {
	ttl := f.table.Lifetime(c.loaded.TTL.Or(f.ttl))
	if maxTTL != 0 {
		ttl = min(cmp.Or(ttl, maxTTL), maxTTL)
	}
	v := &local.Value{Bytes: c.loaded.Bytes, Tags: c.loaded.Tags, Signature: f.signature, Start: c.start, TTL: ttl,
		Entry: c.Version, Period: c.period}
	v.KeyVersion.Store(c.baseVersion.Load())
	v.TagsVersion.Store(c.tagsVersion)
	return v
}

// addLocal adds v to the node-local cache, unless it cannot be decoded, or this node has written the key since c was
// created, or may have: [Group.Forget] no longer finds a call that is done. It reports whether it added v.
func (f *fetch) addLocal(c *call, v *local.Value) bool {
	if f.plan.Validate(v.Bytes) != nil {
		return false
	}
	g := f.group
	g.mu.Lock()
	defer g.mu.Unlock()
	return !c.superseded && c.state != done && g.local.Add(f.key(c.Key), v, c.sequence)
}

// dropLocal removes the node-local value of a call's key.
func (f *fetch) dropLocal(c *call) { f.group.local.Remove(f.key(c.Key)) }

// supersede records that the result of c is newer than the key's entry. The record in the entry is lost with a
// snapshot, and needs a replica. So a map with RefreshAfter, whose old values return for longer, keeps a second one.
func (f *fetch) supersede(c *call) {
	c.shard.SetValidation(c.Entry, entries.Superseded)
	if f.refreshAfter != 0 {
		f.group.local.Superseded.Add(f.key(c.Key), c.start)
	}
}

// isSuperseded reports whether e is due for a refresh, and older than a value that this node has kept for its key.
// GetOrLoad treats such an entry as missing, even after that value is gone.
func (l *loader) isSuperseded(e group.Entry, sinceRevalidation time.Duration) bool {
	superseded := &l.group.local.Superseded
	if l.refreshAfter == 0 || superseded.IsEmpty() || !l.table.IsDue(e) { // most hits must take no lock
		return false
	}
	start, ok := superseded.Latest(l.key(e.Key))
	return ok && min(l.table.Age(e), sinceRevalidation) > l.group.host.Since(start)
}

// A candidate is a node-local value whose key and tags have yet to be checked.
type candidate struct {
	hit   // the result of the key's lookup, with the value's tags
	value *local.Value
	index int // among the arguments of findLocal

	keyVersion, tagsVersion uint64 // the versions at which the checks have passed
}

// findLocal returns the valid node-local value of each key whose lookup has missed, or nil.
func (l *loader) findLocal(ctx context.Context, timeout time.Duration, misses []*hit) []*local.Value {
	values := make([]*local.Value, len(misses))
	var candidates []*candidate
	for i, miss := range misses {
		v := l.group.local.Get(l.key(miss.Key), l.signature)
		if v != nil && l.canCheck(v, miss) {
			c := &candidate{hit: *miss, value: v, index: i}
			c.Tags = v.Tags
			candidates = append(candidates, c)
		}
	}
	panics.ForEach(split(candidates), func(_ int, batch []*candidate) error {
		deadline := time.Now().Add(timeout)
		history := batch[0].shard.History()
		batch = withUnchangedKeys(ctx, timeout, history, batch)
		batch = withUnchangedTags(ctx, time.Until(deadline), history, batch)
		for _, c := range batch {
			if l.canCheck(c.value, &c.hit) { // the period may have ended during the checks
				c.value.Advance(c.keyVersion, c.tagsVersion)
				values[c.index] = c.value
			}
		}
		return nil
	})
	return values
}

// canCheck reports whether the node can tell if v is out of date. For a shadow, the lookup tells: it must have found
// the same entry, with the map's consistency. For any other value, the group's history tells, but only within one
// period, and with no bound on its lag.
func (l *loader) canCheck(v *local.Value, miss *hit) bool {
	if v.IsShadow() {
		return miss.Version == v.Entry
	}
	return miss.shard.Period() == v.Period && l.group.host.Since(v.Start) < l.maxStaleness()
}

// withUnchangedKeys returns the candidates whose keys the history shows to be unchanged. Without a replica, a node
// keeps only shadows and the values of an outage, during which it sees no changes.
func withUnchangedKeys(ctx context.Context, timeout time.Duration, h kv.History, all []*candidate) []*candidate {
	var unchanged, unchecked []*candidate
	for _, c := range all {
		if c.value.IsShadow() || !c.value.Period.HasReplica {
			unchanged = append(unchanged, c)
		} else {
			unchecked = append(unchecked, c)
		}
	}
	if len(unchecked) == 0 {
		return unchanged
	}
	r := h.Changes(ctx, timeout, keysOf(unchecked))
	for i, changed := range r.Changed {
		if c := unchecked[i]; changed <= c.value.KeyVersion.Load() {
			c.keyVersion = r.Version
			unchanged = append(unchanged, c)
		}
	}
	return unchanged
}

// withUnchangedTags is withUnchangedKeys for tags. It also checks shadows, because the entry of the other release can
// carry different tags, and survive their invalidation.
func withUnchangedTags(ctx context.Context, timeout time.Duration, h kv.History, all []*candidate) []*candidate {
	var unchanged, unchecked []*candidate
	var checks []*kv.TagCheck
	for _, c := range all {
		hasHistory := c.value.IsShadow() || c.value.Period.HasReplica
		if len(c.Tags) == 0 || !hasHistory {
			unchanged = append(unchanged, c)
		} else {
			unchecked = append(unchecked, c)
			checks = append(checks, &newTagCheck(c.shard, c.Tags, c.value.TagsVersion.Load()).TagCheck)
		}
	}
	if len(unchecked) == 0 {
		return unchanged
	}
	h.CheckTags(ctx, timeout, slices.Clone(checks)) // which may modify the slice
	for i, check := range checks {
		c := unchecked[i]
		if check.First == 0 {
			c.tagsVersion = check.Now
			unchanged = append(unchanged, c)
		}
	}
	return unchanged
}

// lookUpLocally calls onLoaded with the values that the node-local cache holds, and returns the remaining
// waiters, without duplicate keys.
func (r *request) lookUpLocally(waiters []*waiter, onLoaded func(int, result)) []*waiter {
	if len(waiters) == 0 {
		return nil
	}
	start := time.Now()
	values := r.findLocal(r.ctx, r.allowance.timeout(), hitsOf(waiters))
	r.allowance.spend(start)
	missing := waiters[:0]
	seen := make(map[string]bool)
	var due []hit
	for i, w := range waiters {
		v := r.usableLocal(w, values[i])
		r.counters.CountRead(v != nil)
		switch {
		case v != nil:
			onLoaded(w.index, result{Value: kv.Value{Bytes: v.Bytes}})
			if r.isLocalValueDue(v) {
				due = append(due, hit{w.shard, group.Entry{Key: w.Key, Version: v.Entry}})
			}
		case !seen[w.Key]:
			w.Key = strings.Clone(w.Key) // loads and lease requests can outlive the caller
			seen[w.Key] = true
			missing = append(missing, w)
		}
	}
	r.startRefresh(r.source, r.opts, due)
	return missing
}

// usableLocal returns v, the valid node-local value of w's key, unless it is nil or must be reloaded.
func (r *request) usableLocal(w *waiter, v *local.Value) *local.Value {
	if v == nil {
		return nil
	}
	d := r.doubtOfLocal(&w.hit, v)
	if d.permits(r.outer != nil) {
		return v
	}
	w.isReload = true
	if r.refreshAfter != 0 {
		w.fallback = localResult(v, d)
	}
	return nil
}

// isLocalValueDue reports whether v is due for a refresh. Like an entry, it is after nine tenths of its TTL at the
// latest.
func (l *loader) isLocalValueDue(v *local.Value) bool {
	if l.refreshAfter == 0 || v.IsShadow() {
		return false
	}
	return l.group.host.Since(v.Start) >= min(l.refreshAfter, v.TTL-v.TTL/10)
}

// finishFromLocal finishes the calls for which an earlier call has kept a value since their lookup, and returns the
// others.
func (f *fetch) finishFromLocal(calls []*call) (left []*call) {
	if f.isRefresh || f.group.local.IsEmpty() {
		return calls
	}
	for i, v := range f.findLocal(f.ctx, f.timeout, hitsOf(calls)) {
		if v == nil {
			left = append(left, calls[i])
			continue
		}
		if d := f.doubtOfLocal(&calls[i].hit, v); d.permits(f.isNested()) {
			f.group.finish(calls[i:i+1], localResult(v, d))
		} else {
			left = append(left, calls[i])
		}
	}
	return left
}
