package loader

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/loaded"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Suppose that node A has loaded the price of tea, which B and C should get too. That takes a write through the leader.
// If A's caller waited for it, a miss would be slower than in a local cache. So the caller normally returns first, and
// the write-back runs in the background. In a cold start, A loads faster than the cluster replicates, so the
// write-backs are bounded: beyond one limit, callers wait briefly, and beyond another, they are skipped.
//
// While the write-back is on its way, B may commit a new price, and invalidate tea. If the write-back landed after that
// removal, every node would serve the old price until its TTL. So the write is conditional: the state machine rejects
// it if the key or one of its tags has changed since the load started.

const (
	// maxWriteBackWait is the longest time for which any call waits for a write-back.
	maxWriteBackWait = 100 * time.Millisecond
	// writeBackInterval is how often a node sends the values that nobody waits for. All nodes do so at the same
	// multiples of it, so that the values share messages and log entries.
	writeBackInterval = 50 * time.Millisecond
	// recentWrites is the number of writes to the cluster for which a removal counts as recent; see followsRemoval.
	recentWrites = 16

	// maxUnawaitedBytes limits the memory of the write-backs for which no caller has waited. Each counts as its values
	// plus goroutineOverhead. Beyond it, callers wait, which slows the misses down.
	maxUnawaitedBytes = 4 << 20
	// maxLateBytes limits, by the same count, the write-backs that continue after maxWriteBackWait. Beyond it, they are
	// skipped. One large GetOrLoadMany alone never exceeds it, because its [quota] has bounded those values already.
	maxLateBytes      = 32 << 20
	goroutineOverhead = 16 << 10
	// writeOverhead is added to the size of a write in a [window], which thus also limits their number.
	writeOverhead = 512

	// maxStoreAttempts limits the attempts of a conditional write; see storeUnchanged.
	maxStoreAttempts = 8
)

// writeBackLimits bounds the write-backs of a node.
type writeBackLimits struct {
	unawaitedBytes, lateBytes atomic.Int64
	replicated, partitioned   window
}

// A writeBack is what a batch has to write.
type writeBack struct {
	values, removals []*flight
	size             int // of the values; see sizeOf
	loadEnd          node.Moment
	unawaitedBytes   int64         // its part of writeBackLimits.unawaitedBytes
	hurry            chan struct{} // signals that a call waits for it
	done             chan struct{} // closed when it has ended; nil if it has no values
	hasRepeatedKey   bool          // another write-back had one of its keys when it was registered
	isDelayed        bool          // it waits for the next writeBackInterval; prepareWriteBack sets it once

	// isAwaited is true if the callers wait for the write-back, for at most maxWriteBackWait. prepareWriteBack sets it
	// once. It is false if there is nothing to write.
	//
	// Usually the callers do not wait, because local values stand in for the entries until the write-back ends. They
	// wait if:
	//   - no local value can stand in: for a removal, in a partitioned map, or if the value was not kept;
	//   - waiting costs nothing: in a refresh, or on a single node;
	//   - more than maxUnawaitedBytes are pending, so that the misses must slow down.
	isAwaited bool
}

// prepareWriteBack keeps the loaded values of a batch on this node, and decides what to write.
func (f *fetch) prepareWriteBack(b *batch) {
	b.loadEnd = f.group.node.Now()
	unavailable := b.checkWritable()
	var cacheable []*flight
	for _, fl := range b.flights {
		isWritable := unavailable == nil && !f.Checker.IsContested(fl.Entry) // another running release needs the entry
		isCacheable := f.checkCacheable(&fl.result)
		switch {
		case isCacheable:
			cacheable = append(cacheable, fl)
			f.recordStoreError(1, unavailable)
			if isWritable {
				b.values = append(b.values, fl)
			}
		case fl.obsoletesEntry():
			f.supersede(fl) // the removal may take long, or fail
			fl.isRemoval = true
			if isWritable && fl.Found() {
				b.removals = append(b.removals, fl)
			}
		}
	}
	b.size = sizeOf(b.values...)
	f.registerWriteBack(b) // first, so that a caller that finds a local value also finds its write-back
	areKept := true
	for _, fl := range cacheable {
		isKept := f.keep(fl)
		areKept = areKept && isKept
	}
	b.isAwaited = len(b.values)+len(b.removals) > 0
	if !b.isAwaited && b.leases != nil {
		b.leases.Release() // before the callers return, or a retry would share a lease that is about to end
	}
	// On a single node, waiting costs no round trip. In a partitioned map, other calls cannot see a local value.
	mayReturn := areKept && len(b.removals) == 0 && !f.isRefresh() && f.IsReplicated()
	if b.isAwaited && mayReturn && !f.group.node.IsAlone() {
		b.unawaitedBytes = b.memory()
		total := f.group.limits.unawaitedBytes.Add(b.unawaitedBytes)
		b.isAwaited = total > maxUnawaitedBytes
		b.isDelayed = !b.isAwaited && b.leases == nil && !f.followsRemoval(b)
	}
}

// checkWritable returns the reason why the cluster cannot take the values of b, or nil. It cannot if the load started
// before this node joined: the cluster has no record of the invalidations that were lost until then, so nothing could
// check the values.
func (b *batch) checkWritable() error {
	started := b.stamp.Period
	if b.shard.Err != nil || started.DataID == 0 || started.Outage != 0 || b.shard.Period().Outage != 0 {
		return cmp.Or(b.shard.Err, errs.ErrNoLeader)
	}
	return nil
}

// checkCacheable reports whether r holds a value to cache. It records an error if the value is invalid.
func (l *loader) checkCacheable(r *result) bool {
	if !r.hasValue() || r.TTL == command.Remove {
		return false
	}
	err := r.Err
	if !r.isOverQuota() {
		err = l.CheckValue(r.Value)
	}
	l.recordStoreError(1, err)
	return err == nil
}

// obsoletesEntry reports whether the key's entry must go, given that the result of fl cannot be cached. It must if
// TTLFunc has rejected the value, or if a refresh or a reload has found no value, or an invalid one.
func (fl *flight) obsoletesEntry() bool {
	r := &fl.result
	if r.TTL == command.Remove {
		return true
	}
	isReplacement := fl.fetch.isRefresh() || fl.isReload
	return isReplacement && !r.failed
}

// registerWriteBack lets other calls find the write-back of b. Of two loads of a key, the one that started later
// counts, as in the local cache: an invalidation may have overtaken the other.
func (f *fetch) registerWriteBack(b *batch) {
	if len(b.values) == 0 {
		return
	}
	b.hurry = make(chan struct{}, 1)
	b.done = make(chan struct{})
	f.Shared.WriteBacks.Add(1)
	f.group.mu.Lock()
	defer f.group.mu.Unlock()
	for _, fl := range b.values {
		other := f.group.writeBacks[f.key(fl.Key)]
		if other == nil || other.stamp.Sequence < b.stamp.Sequence {
			f.group.writeBacks[f.key(fl.Key)] = fl
		}
		fl.writeBack = &b.writeBack
		b.hasRepeatedKey = b.hasRepeatedKey || other != nil
	}
}

// runWriteBack performs the writes of a batch.
func (f *fetch) runWriteBack(b *batch) {
	defer f.finishWriteBack(b)
	if b.isDelayed {
		f.awaitInterval(b)
	}
	if len(b.values)+len(b.removals) == 0 {
		return
	}
	ctx, skip := context.WithCancel(context.Background()) // each write applies the cache's timeout
	defer skip()
	lateBytes := &f.group.limits.lateBytes
	memory := b.memory()
	late := panics.AfterFunc(f.Engine.Fail, maxWriteBackWait, func() {
		f.group.end(b.flights, false)
		if b.leases != nil { // writes may be stuck although the leader responds to lease requests
			b.leases.ReleaseAfter(f.responseTimeout() - maxWriteBackWait)
		}
		others := lateBytes.Add(memory) - f.lateBytes.Add(memory)
		if others > maxLateBytes {
			skip()
		}
	})
	forEach(b.splitWrites(), func(flights []*flight) { f.write(ctx, b, flights) })
	isLate := !late.Stop()
	if isLate {
		lateBytes.Add(-memory)
		f.lateBytes.Add(-memory)
	}
}

// followsRemoval reports whether a key of b was removed shortly before its load. Such a key is probably in use, and
// every node that misses it before the write-back makes a query of its own.
//
// Leaving early costs a log entry. A lease for such loads would save more queries, but one node with a slow database
// connection would then delay the others.
//
// The age of a removal counts in writes, so after a mass invalidation, only the first write-backs leave early.
func (f *fetch) followsRemoval(b *batch) bool {
	if f.keyTag != nil { // in an invalidation map, each node makes its own query anyway
		return false
	}
	return slices.ContainsFunc(b.values, func(fl *flight) bool {
		changed := b.shard.Table.Key(fl.Key).Changed
		return changed+recentWrites > b.stamp.Version
	})
}

// finishWriteBack releases everything that a batch holds. It may be called repeatedly.
func (f *fetch) finishWriteBack(b *batch) {
	if b.leases != nil {
		b.leases.Release()
	}
	g := f.group
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, fl := range b.flights {
		g.endLocked(fl, false)
	}
	if b.done == nil || len(b.values) == 0 {
		return
	}
	for _, fl := range b.values {
		if g.writeBacks[f.key(fl.Key)] == fl {
			delete(g.writeBacks, f.key(fl.Key))
		}
	}
	b.values = nil
	close(b.done)
	f.Shared.WriteBacks.Add(-1)
	g.limits.unawaitedBytes.Add(-b.unawaitedBytes)
}

// isStoring reports whether a value of key has a write-back.
func (g *Group) isStoring(key loaded.Key) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.writeBacks[key] != nil
}

// hurry makes the write-back of key leave now, and returns a channel that is closed at its end, or nil if there is
// none.
func (g *Group) hurry(key loaded.Key) <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	fl := g.writeBacks[key]
	if fl == nil {
		return nil
	}
	wait.Notify(fl.writeBack.hurry) // under the lock, so that moveToCarrier notices
	return fl.writeBack.done
}

// AwaitWriteBack implements [kv.Observer]. It sends the write-back without delay, and waits for at most
// maxWriteBackWait.
func (g *Group) AwaitWriteBack(ctx context.Context, name, key string) {
	done := g.hurry(loaded.Key{Map: name, Key: key})
	if done == nil {
		return
	}
	select {
	case <-done:
	case <-time.After(maxWriteBackWait):
	case <-ctx.Done():
	}
}

// FindWriteBack implements [kv.Observer].
func (g *Group) FindWriteBack(s *kv.Shard, signature kv.Signature, key string) ([]byte, bool) {
	k := loaded.Key{Map: s.Target.Name, Key: key}
	if !g.isStoring(k) {
		return nil, false
	}
	v := g.local.Get(k, signature)
	if v == nil {
		return nil, false
	}
	isValid := validate(context.Background(), 0, s, []string{key}, []*loaded.Value{v})
	return v.Bytes, isValid[0]
}

// sizeOf returns the approximate encoded size of the flights' values.
func sizeOf(flights ...*flight) (size int) {
	const pairOverhead = 16
	for _, fl := range flights {
		size += len(fl.Key) + len(fl.result.Bytes) + len(fl.result.Tags) + pairOverhead
	}
	return size
}

// memory returns the approximate memory that the write-back takes while it runs.
func (p *writeBack) memory() int64 { return int64(p.size + goroutineOverhead) }

// splitWrites divides the write-back into writes. The removals form one of their own, because they are not optional.
func (p *writeBack) splitWrites() (writes [][]*flight) {
	room := 0
	for _, fl := range p.values {
		if sizeOf(fl) > room {
			writes = append(writes, nil)
			room = command.OptionalBatchSize
		}
		room -= sizeOf(fl)
		writes[len(writes)-1] = append(writes[len(writes)-1], fl)
	}
	if len(p.removals) > 0 {
		writes = append(writes, p.removals)
	}
	return writes
}

// write performs one of the writes of splitWrites. It skips values that find no room in the window before ctx is done.
// The values that the cluster does not take stay on this node.
func (f *fetch) write(ctx context.Context, b *batch, flights []*flight) {
	if flights[0].isRemoval {
		_, _ = f.storeUnchanged(b, flights) // it has recorded the error
		return
	}
	release, isAdmitted := f.enterWindow(ctx, sizeOf(flights...)+writeOverhead)
	if !isAdmitted {
		f.recordStoreError(len(flights), errs.ErrSkipped)
		return
	}
	discarded, err := f.storeUnchanged(b, flights)
	release()
	f.Counters.CountDiscarded(discarded)
	isRefused := err != nil && !errors.Is(err, errs.ErrTooLarge)
	for _, fl := range flights {
		if !isRefused && !fl.isHidden() {
			f.group.local.RemoveValue(f.key(fl.Key), fl.kept)
		}
	}
}

func (f *fetch) window() *window {
	if f.IsReplicated() {
		return &f.group.limits.replicated
	}
	return &f.group.limits.partitioned
}

// enterWindow waits until this node may send size more bytes of loaded values; see [window.acquire].
func (f *fetch) enterWindow(ctx context.Context, size int) (release func(), ok bool) {
	w := f.window()
	ok = w.acquire(ctx, size)
	if !ok {
		return nil, false
	}
	if f.IsReplicated() {
		return func() { w.release(size) }, true
	}
	releaseOnce := sync.OnceFunc(func() { w.release(size) })
	timer := panics.AfterFunc(f.Engine.Fail, maxWindowUse, releaseOnce)
	return func() {
		timer.Stop()
		releaseOnce()
	}, true
}

// storeUnchanged writes the results whose keys and tags have not changed since their load started, and returns the
// number of the others.
//
// Suppose that milk is removed while tea loads. The state machine records removals in slots that several keys share, so
// it may reject tea as well. A node tracks the keys that it loads exactly; see fsm.History.Track. So each attempt first
// asks up to which version the keys are unchanged, and makes the write conditional on that. For a partition, asking
// takes a round trip, so the first attempt does without.
//
// The same holds for tags. So a carrier's one operation can store loads that have started at different versions.
func (f *fetch) storeUnchanged(b *batch, flights []*flight) (discarded int, _ error) {
	var since versions // up to which all flights are unchanged
	if !f.IsReplicated() {
		since = versions{b.stamp.Version, b.stamp.TagsSince()}
	}
	discarded = len(flights)
	for attempt := range maxStoreAttempts {
		if len(flights) == 0 {
			break
		}
		if attempt > 0 || f.IsReplicated() {
			flights, since = b.dropChanged(f.responseTimeout(), flights, since)
		}
		var values []kv.Loaded
		for _, fl := range flights {
			if b.stamp.Period.DataID == b.shard.DataID() && !fl.isHidden() {
				values = append(values, fl.loaded())
			}
		}
		start := time.Now()
		// The write is not canceled with the write-back: its bytes would still be on their way, and must keep their
		// room in the window.
		conflicts, failed, err := b.shard.SetIfUnchanged(context.Background(), values, since.keys, since.tags,
			b.loadEnd, f.ttl)
		if err == nil && len(values) > 0 {
			f.window().observe(time.Since(start))
		}
		discarded -= len(values) - conflicts
		f.recordStoreError(failed, err)
		if err != nil || conflicts == 0 {
			return discarded, err
		}
		flights = slices.DeleteFunc(slices.Clone(flights), (*flight).hasUnseenEntry)
	}
	return discarded, nil
}

// hasUnseenEntry reports whether the key has an entry that the lookup did not find, as after a timeout. The write must
// not replace that, so it would fail again.
func (fl *flight) hasUnseenEntry() bool {
	e, _ := fl.Shard.Peek(fl.Key)
	return e.Version > fl.Version
}

// loaded returns what to write for fl.
func (fl *flight) loaded() kv.Loaded {
	if fl.isRemoval {
		return kv.Loaded{Key: fl.Key, TTL: command.Remove, Old: fl.Version}
	}
	return kv.Loaded{Key: fl.Key, Bytes: fl.result.Bytes, TTL: fl.result.TTL, Tags: fl.result.Tags, Old: fl.Version}
}

// recordStoreError counts and logs that n values could not be stored, unless err is nil.
func (l *loader) recordStoreError(n int, err error) {
	if err == nil || l.Engine.Closing().Err() != nil {
		return
	}
	total := l.Counters.CountStoreErrors(n, errors.Is(err, errs.ErrSkipped))
	isTooLarge := errors.Is(err, errs.ErrTooLarge) && !errors.Is(err, kv.ErrTagsTooLarge)
	switch {
	case isTooLarge && l.Engine.LogLimiter.Allow("too large\n"+l.Name):
		l.Engine.Log.Warn("loaded value is too large to be cached: use OpenInvalidationMap, under a new name, because "+
			"the cluster rejects another kind of map under this one",
			"event", "load_store_failed", "map", l.Name, "error", err, "total", total)
	case !isTooLarge && l.Engine.LogLimiter.Allow("unstored"):
		l.Engine.Log.Warn("failed to store loaded value", "event", "load_store_failed", "map", l.Name,
			"error", err, "total", total)
	}
}
