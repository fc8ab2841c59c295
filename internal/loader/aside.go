package loader

import (
	"cmp"
	"context"
	"hash/maphash"
	"strings"

	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/loader/misses"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// This file splits GetOrLoad into its lookup and its store, for callers that query the data source in between.

// lookUpOrMiss is the lookup of [loader.getOrLoad] for one key. It records a miss, which a later fill matches.
func (l *loader) lookUpOrMiss(key kv.Key, onHit func(context.Context, int, *hit) bool, onLocal func(int, result)) {
	g := l.group
	defer panics.Catch(g.store.Fail)
	r := request{job: job{loader: l}, ctx: context.Background()}
	r.allowance.init(g.timeout, l.maxResponseTimeout(), nil)
	missing, _ := r.lookUp([]kv.Key{key}, onHit, onLocal) // the fill counts an invalid key
	if len(missing) == 0 || missing[0].shard.Err() != nil {
		return
	}
	l.table.Observe()
	g.misses.addMiss(l.key(missing[0].Key), missing[0].shard, g.sequence.Load())
}

// fill does with a value what the misses of its key permit. It returns after at most maxStoreWait.
func (l *loader) fill(key kv.Key, value kv.Value, opts kv.WriteOptions) {
	g := l.group
	defer panics.Catch(g.store.Fail)
	ctx, cancel := context.WithTimeout(g.store.Closing(), maxStoreWait)
	defer cancel()
	ttl, err := l.table.WriteTTL(opts)
	value.Err = cmp.Or(value.Err, err)
	j := job{loader: l, ttl: ttl}
	f := j.newFetch(maxStoreWait)
	deadline, _ := ctx.Deadline()
	hits, err := l.table.Route(ctx, deadline, []kv.Key{key})
	if err == nil {
		err = hits[0].shard.Err()
	}
	if err != nil {
		f.recordStoreError(1, err)
		return
	}
	h := hits[0]
	h.Key = strings.Clone(h.Key) // the store can outlive the caller
	r := result{found: true, Value: value}
	hash := hashOfValue(value)
	switch m := g.misses.match(l.key(h.Key), hash); m.action {
	case misses.Store:
		f.storeFill(h, r, m)
	case misses.Drop:
		l.counters.Discarded.Add(1)
	case misses.Compare, misses.Invalidate:
		l.countFillWithoutMiss()
		c := &comparison{fetch: f, hit: h, value: value, hash: hash}
		isCacheable := f.checkCacheable(&r)
		if m.action == misses.Compare && isCacheable {
			c.run(ctx, m.isRepeat)
		} else {
			c.invalidate(ctx)
		}
	}
}

var valueSeed = maphash.MakeSeed()

func hashOfValue(v kv.Value) misses.Hash {
	sums := [3]uint64{maphash.Bytes(valueSeed, v.Bytes), maphash.Bytes(valueSeed, v.Tags)}
	if v.Err != nil {
		sums[2] = 1
	}
	return misses.NewHash(maphash.Comparable(valueSeed, sums))
}

// countFillWithoutMiss warns if such fills keep occurring. A few are normal, because misses can be forgotten.
func (l *loader) countFillWithoutMiss() {
	const fillsPerWarning = 100
	total := l.fillsWithoutMiss.Add(1)
	if total%fillsPerWarning == 0 && l.group.logLimiter.Allow("fill without miss\n"+l.name) {
		l.group.log.Warn("values passed to Fill without a miss are not cached, and can evict their keys: "+
			"call Fill once after each miss of Get, and Invalidate after a commit",
			"event", "fill_without_miss", "map", l.name, "total", total)
	}
}

// storeFill stores r like the result of a load that started at the origin of m.
func (f *fetch) storeFill(h hit, r result, m match) {
	g := f.group
	if e, ok := h.shard.Peek(h.Key); ok { // the entry to replace, shadow or revalidate, if the key is unchanged
		e.Key = h.Key
		h.Entry = e
	}
	changes := h.shard.Changes(context.Background(), 0, []string{h.Key})
	c := g.newFill(f, h, r, m)
	if m.isSuperseded() || !c.inSameCluster() || changes.Changed[0] > m.origin.version {
		f.counters.Discarded.Add(1)
		g.finish(f.calls, nil)
		return
	}
	isStarted := g.store.Go(func() {
		_ = f.store(0, &batch{shard: h.shard, calls: f.calls, isFill: true}) // it counts its errors, and returns none
		if c.isStored {
			g.misses.stored(f.key(h.Key), hashOfValue(r.Value))
		}
	})
	if !isStarted {
		g.finish(f.calls, nil)
	}
	<-c.done // store finishes the call after maxStoreWait
}

// newFill returns a call whose load has returned r. No waiter joins it, but [Group.Forget] finds it.
func (g *Group) newFill(f *fetch, h hit, r result, m match) *call {
	isReload := !f.doubtOf(&h).permits(false)
	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.newCall(f, h, m.origin.period.Outage)
	c.period = m.origin.period
	c.cluster = m.origin.cluster
	c.sequence = m.origin.sequence
	c.advance(m.origin.version)
	c.tagsVersion = m.origin.version
	c.start = m.origin.start
	if f.isEventual() { // measured from the oldest miss of a hot key, a node-local value would have expired
		c.start = m.lastMiss
	}
	c.isReload = isReload
	c.loaded = r
	c.result.err = errDropped
	c.state = storing
	return c
}
