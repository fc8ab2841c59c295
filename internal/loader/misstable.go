package loader

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/loader/misses"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
)

const (
	// missSweepInterval is the interval at which the memory of expired misses is freed.
	missSweepInterval = time.Second
	// missedKeyOverhead is the memory of a missedKey, also in the LRU and the tracker, without its key and records.
	missedKeyOverhead = int64(unsafe.Sizeof(missedKey{})) + 288
)

// An origin is the state of this node at a miss. It is what a [call] records before its load starts.
type origin struct {
	period   local.Period
	cluster  uint64
	version  uint64 // of the replica
	sequence uint64 // Group.sequence
	writes   uint64 // missedKey.totalWrites
	start    node.Moment
}

// A missedKey is a key with recent misses of [Aside.Get].
type missedKey struct {
	tracking  fsm.Tracking
	writes    atomic.Uint64  // advances when this node writes or invalidates the key, or stops counting that
	mapWrites *atomic.Uint64 // advances when it does so for all keys of the map

	// Guarded by missTable.mu.
	log      misses.Log[origin]
	lastMiss node.Moment
	cost     int64
}

func (k *missedKey) totalWrites() uint64 { return k.writes.Load() + k.mapWrites.Load() }

// A missTable holds the recent misses of all maps on this node. It borrows its memory from the node-local cache, and
// discards the keys with the oldest misses if that runs out.
type missTable struct {
	environment
	epoch time.Time    // of the times in the logs
	bytes atomic.Int64 // written with mu held

	mu        sync.Mutex // guards the fields below
	keys      *simplelru.LRU[local.Key, *missedKey]
	mapWrites map[string]*atomic.Uint64 // by map; see missedKey
	peakLen   int                       // the most keys that the current LRU has held
	sweeper   *time.Timer               // calls sweep periodically while there are keys
}

func newMissTable(env environment) *missTable {
	t := &missTable{environment: env, epoch: time.Now(), mapWrites: make(map[string]*atomic.Uint64)}
	t.keys = t.newLRU()
	t.sweeper = panics.AfterFunc(t.store.Fail, missSweepInterval, t.sweep)
	t.sweeper.Stop()
	t.local.OnShrink(t.shrink)
	return t
}

func (t *missTable) newLRU() *simplelru.LRU[local.Key, *missedKey] {
	lru, _ := simplelru.NewLRU(math.MaxInt, t.release) // fails only if size <= 0
	return lru
}

func (t *missTable) now() time.Duration { return time.Since(t.epoch) }

// addMiss records a miss in a shard. sequence is the current Group.sequence.
func (t *missTable) addMiss(key local.Key, s shard, sequence uint64) {
	// Before locking, because the shard may wait for the goroutine that applies the log, and that calls shrink.
	o := origin{period: s.Period(), cluster: s.DataID(), sequence: sequence, start: t.host.Now()}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.keys.Len() == 0 {
		t.sweeper.Reset(missSweepInterval)
	}
	k, ok := t.keys.Get(key)
	if !ok {
		if t.mapWrites[key.Map] == nil {
			t.mapWrites[key.Map] = new(atomic.Uint64)
		}
		k = &missedKey{mapWrites: t.mapWrites[key.Map], log: misses.Log[origin]{Lifetime: t.timeout}}
		k.tracking, _ = s.Track(key.Key)
		t.keys.Add(key, k)
		t.peakLen = max(t.peakLen, t.keys.Len())
	}
	o.version = t.replica.Version()
	o.writes = k.totalWrites()
	k.lastMiss = o.start
	k.log.Miss(t.now(), o)
	t.setCost(k, missedKeyOverhead+int64(len(key.Key)+k.log.Bytes()))
	t.evict()
}

// A match is the outcome of [missTable.match].
type match struct {
	action   misses.Action
	isRepeat bool // the previous fill that matched a miss had the same value

	// These matter only if the action is [misses.Store].
	key      *missedKey
	origin   origin
	lastMiss node.Moment
}

// isSuperseded reports whether this node may have written or invalidated the key since the origin.
func (m *match) isSuperseded() bool { return m.key.totalWrites() != m.origin.writes }

// match pairs a value with the newest open miss of its key; see [misses.Log.Fill].
func (t *missTable) match(key local.Key, value misses.Hash) match {
	t.mu.Lock()
	defer t.mu.Unlock()
	k, ok := t.keys.Peek(key)
	if !ok {
		return match{action: misses.Compare}
	}
	isRepeat := k.log.IsRepeat(value)
	action, o := k.log.Fill(t.now(), value)
	return match{action, isRepeat, k, o, k.lastMiss}
}

// stored records that the cluster has stored the value of a match.
func (t *missTable) stored(key local.Key, value misses.Hash) {
	t.mu.Lock()
	defer t.mu.Unlock()
	k, ok := t.keys.Peek(key)
	if !ok {
		return
	}
	k.log.Stored(value)
	if k.log.IsEmpty(t.now()) {
		t.keys.Remove(key)
	}
}

// addWrite records that this node is about to write or invalidate a key.
func (t *missTable) addWrite(key local.Key) {
	if t.bytes.Load() == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if k, ok := t.keys.Peek(key); ok {
		k.writes.Add(1)
	}
}

// addWriteToAll is addWrite for all keys of a map.
func (t *missTable) addWriteToAll(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.mapWrites[name]; n != nil {
		n.Add(1)
	}
}

// shrink discards the keys that exceed a lowered limit.
func (t *missTable) shrink() {
	if t.isOverLimit() { // checked before locking, because the state machine calls it
		t.mu.Lock()
		defer t.mu.Unlock()
		t.evict()
	}
}

func (t *missTable) isOverLimit() bool { return t.bytes.Load() > t.local.MaxLent() }

// sweep discards the keys whose misses have expired, and reallocates the LRU if it has become much smaller, because a
// Go map never shrinks.
func (t *missTable) sweep() {
	isStopped := t.store.Err() != nil
	t.mu.Lock()
	defer t.mu.Unlock()
	for {
		_, k, ok := t.keys.GetOldest()
		if !ok || !(isStopped || k.log.IsEmpty(t.now())) {
			break
		}
		t.keys.RemoveOldest()
	}
	if old := t.keys; old.Len() < t.peakLen/2 {
		t.keys = t.newLRU()
		t.peakLen = old.Len()
		for _, key := range old.Keys() {
			k, _ := old.Peek(key)
			t.keys.Add(key, k)
		}
	}
	if t.keys.Len() > 0 {
		t.sweeper.Reset(missSweepInterval)
	}
}

// The methods in the rest of this file require mu.

// evict spares the newest key, so that even a long one can be cached with a small budget.
func (t *missTable) evict() {
	for t.keys.Len() > 1 && t.isOverLimit() {
		t.keys.RemoveOldest()
	}
}

func (t *missTable) release(_ local.Key, k *missedKey) {
	k.writes.Add(1)
	k.tracking.Stop()
	t.setCost(k, 0)
}

func (t *missTable) setCost(k *missedKey, cost int64) {
	if change := cost - k.cost; change != 0 {
		k.cost = cost
		t.bytes.Add(change)
		t.local.Lend(change)
	}
}
