package loader

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/loader/misses"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// This file compares the value of a fill without a miss with the leader's. There is no result while the leader is slow
// or the key is absent. If every such fill invalidated the key, each eviction of a hot key would cause the next. So if
// the value is not new to this node, its comparison continues in the background.

const (
	// maxComparisonTime is how long a comparison waits for a result before it invalidates the key.
	maxComparisonTime = 5 * time.Second
	// comparisonInterval is the pause after an attempt without a result.
	comparisonInterval = 100 * time.Millisecond
)

// A verdict is the result of a comparison.
type verdict uint8

const (
	undecided verdict = iota
	equal
	different
)

// A comparison stands for the fills of one key with one value.
type comparison struct {
	*fetch
	hit   hit // only the key and its shard
	value kv.Value
	hash  misses.Hash
}

// run compares until ctx is done, and then continues in the background, or invalidates the key. isRepeat reports that
// the value has recently matched a miss.
func (c *comparison) run(ctx context.Context, isRepeat bool) {
	table := &c.group.comparisons
	isKnown := isRepeat || c.compareLocally() == equal || table.contains(c)
	v := c.compareWithLeader(ctx)
	if v == equal {
		return
	}
	if v == undecided && isKnown {
		isPostponed := table.add(c)
		if isPostponed {
			return
		}
	}
	c.invalidate(ctx)
}

// compareLocally compares the value with those that this node holds.
func (c *comparison) compareLocally() verdict {
	v := undecided
	if kept := c.group.local.Get(c.key(c.hit.Key), c.signature); kept != nil {
		if !c.matches(kept.Bytes, kept.Tags) {
			return different
		}
		v = equal
	}
	h := c.peek()
	switch {
	case !h.Found():
		return v
	case c.matchesEntry(&h):
		return equal
	}
	return different
}

// compareWithLeader returns equal only if the leader confirms that before ctx is done, which needs a deadline.
func (c *comparison) compareWithLeader(ctx context.Context) verdict {
	deadline, _ := ctx.Deadline()
	_, isCurrent := c.hit.shard.LatestChanges(ctx, time.Until(deadline), []string{c.hit.Key}, false)
	h := c.peek()
	isSettled := isCurrent && c.doubtOf(&h).permits(true) // a reader may be about to replace an entry that is in doubt
	switch {
	case isSettled && c.matchesEntry(&h):
		return equal
	case c.compareLocally() == different:
		return different
	}
	return undecided
}

func (c *comparison) peek() hit {
	e, _ := c.hit.shard.Peek(c.hit.Key)
	e.Key = c.hit.Key
	return hit{c.hit.shard, e}
}

func (c *comparison) matchesEntry(h *hit) bool {
	if !h.Found() {
		return false
	}
	data, err := c.schema.Adapt(h.Format, h.Bytes)
	return err == nil && c.matches(data, h.Tags)
}

func (c *comparison) matches(data, tags []byte) bool {
	return c.plan.Equal(data, c.value.Bytes) && bytes.Equal(tags, c.value.Tags)
}

// await repeats the comparison until it has a result, for at most maxComparisonTime.
func (c *comparison) await() verdict {
	ctx, cancel := context.WithTimeout(c.group.store.Closing(), maxComparisonTime)
	defer cancel()
	for ctx.Err() == nil {
		v := c.compareWithLeader(ctx)
		if v != undecided {
			return v
		}
		wait.Sleep(ctx, comparisonInterval)
	}
	return undecided
}

func (c *comparison) invalidate(ctx context.Context) {
	err := c.table.Invalidate(ctx, []kv.Key{{Encoded: c.hit.Key}})
	c.recordStoreError(1, err)
}

// queueInvalidation invalidates the key without waiting for the cluster.
func (c *comparison) queueInvalidation() {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	c.invalidate(ctx)
}

func (c *comparison) id() comparisonID { return comparisonID{c.key(c.hit.Key), c.hash} }

func (c *comparison) memory() int {
	return len(c.hit.Key) + len(c.value.Bytes) + len(c.value.Tags) + backgroundOverhead
}

type comparisonID struct {
	key  local.Key
	hash misses.Hash
}

// A comparisonTable holds the comparisons that run in the background. Its zero value is empty.
type comparisonTable struct {
	mu       sync.Mutex
	running  map[comparisonID]*comparison
	joined   map[comparisonID]bool // a fill has arrived that the current round may precede
	bytes    int                   // at most maxBackgroundBytes
	isClosed bool
}

func (t *comparisonTable) contains(c *comparison) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.running[c.id()] != nil
}

// add starts c, or joins an equal comparison. It returns false if the table is full or closed.
func (t *comparisonTable) add(c *comparison) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.isClosed:
		return false
	case t.running[c.id()] != nil:
		t.joined[c.id()] = true
		return true
	case t.bytes+c.memory() > maxBackgroundBytes:
		return false
	case t.running == nil:
		t.running = make(map[comparisonID]*comparison)
		t.joined = make(map[comparisonID]bool)
	}
	isStarted := c.group.store.Go(func() { t.complete(c) })
	if isStarted {
		t.running[c.id()] = c
		t.bytes += c.memory()
	}
	return isStarted
}

// complete runs c until a confirmation or an invalidation has followed each of its fills.
func (t *comparisonTable) complete(c *comparison) {
	for again := true; again; again = t.endRound(c) {
		v := c.await()
		if v == equal {
			continue
		}
		isNeeded := t.startInvalidation(c)
		if isNeeded {
			c.queueInvalidation()
		}
	}
}

// startInvalidation records that an invalidation will follow all fills of c so far. It returns false if that is left to
// the caller of close.
func (t *comparisonTable) startInvalidation(c *comparison) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.joined, c.id())
	return !t.isClosed
}

// endRound reports whether c needs another round, and otherwise removes it.
func (t *comparisonTable) endRound(c *comparison) (again bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	again = t.joined[c.id()] && !t.isClosed
	delete(t.joined, c.id())
	if !again {
		delete(t.running, c.id())
		t.bytes -= c.memory()
	}
	return again
}

// close makes add fail, and returns the running comparisons, whose keys the caller must invalidate.
func (t *comparisonTable) close() []*comparison {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isClosed = true
	return slices.Collect(maps.Values(t.running))
}

// QueueInvalidations invalidates the keys whose comparisons have no result yet, and postpones no more of them.
func (g *Group) QueueInvalidations() {
	g.closeComparisons.Do(func() {
		for _, c := range g.comparisons.close() {
			c.queueInvalidation()
		}
	})
}
