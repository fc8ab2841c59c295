package store

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	cmap "github.com/orcaman/concurrent-map/v2"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// weakHash returns the value of index.ignoredHashBits that keeps only the top bits of a hash, which also select the
// shard.
func weakHash(bits int) uint64 { return 1<<(64-bits) - 1 }

// testIndex is an index with a plain map of the expected entries.
type testIndex struct {
	index
	sequence
	entries   map[string]*Entry
	colliding map[*Entry]bool // the entries that were in collisions
	scratch   []*Entry
}

func newTestIndex(bits int) *testIndex {
	x := &testIndex{entries: make(map[string]*Entry), colliding: make(map[*Entry]bool)}
	x.init(weakHash(bits))
	return x
}

func (x *testIndex) lookup(key string) (*Entry, bool) { return x.get(x.hash(key), key) }

// put adds an entry. It returns false if the key exists.
func (x *testIndex) put(key string) bool {
	e := newEntry(key)
	if !x.index.add(x.hash(key), e, int64(len(x.entries)+1)) {
		return false
	}
	x.sequence.add(e)
	x.entries[key] = e
	return true
}

func (x *testIndex) drop(key string) {
	e := x.entries[key]
	x.sequence.remove(e)
	delete(x.entries, key)
	delete(x.colliding, e)
	x.index.remove(x.hash(key), e, int64(len(x.entries)))
}

// forceRebuild makes the next removal start a rebuild of the index.
func (x *testIndex) forceRebuild() {
	x.peakEntries = max(minShrinkEntries, int64(shrinkRatio*len(x.entries)))
}

func (x *testIndex) rebuildStep() { x.scratch = x.rebuild(&x.sequence, x.scratch) }

// check looks up all keys. It also checks that entries in collisions stay there, because a reader
// may have searched the index already.
func (x *testIndex) check(keys []string) error {
	for _, key := range keys {
		want, exists := x.entries[key]
		if e, ok := x.lookup(key); ok != exists || e != want {
			return fmt.Errorf("%q: found: %v, want %v", key, ok, exists)
		}
	}
	if n := x.maps.Load().current.Count() + len(x.collisions.byKey); n > len(x.entries) ||
		n < len(x.entries) && !x.rebuilding() {
		return fmt.Errorf("the index holds %d entries, want %d", n, len(x.entries))
	}
	for e := range x.colliding {
		if !x.collisions.has(e) {
			return fmt.Errorf("%q has left collisions before its removal", e.Key())
		}
	}
	for _, e := range x.collisions.byKey {
		x.colliding[e] = true
	}
	if n := x.collisions.count.Load(); n != int64(len(x.collisions.byKey)) {
		return fmt.Errorf("the counter of collisions is %d, want %d", n, len(x.collisions.byKey))
	}
	return nil
}

// Keys with equal hashes are found as in a plain map, also during a rebuild of the index.
func TestKeysWithEqualHashes(t *testing.T) {
	testtier.Standard(t)
	for _, bits := range testtier.Pick([]int{8}, []int{0, 2, 8, 64}) {
		t.Run(fmt.Sprint(bits, " bits"), func(t *testing.T) {
			random := rand.New(rand.NewPCG(uint64(bits), 1))
			keys := make([]string, 3*rebuildStep)
			for i := range keys {
				keys[i] = fmt.Sprint("key", i)
			}
			x := newTestIndex(bits)
			steps, rebuilds := 0, 0
			for i := range 60_000 {
				key := keys[random.IntN(len(keys))]
				switch _, exists := x.entries[key]; {
				case !exists || random.IntN(4) == 0:
					if x.put(key) == exists {
						t.Fatalf("put of %q succeeded although the key exists: %v", key, exists)
					}
				default:
					if i%1000 < 10 && !x.rebuilding() {
						x.forceRebuild()
						rebuilds++
					}
					x.drop(key)
				}
				if e, ok := x.lookup(key); ok != (x.entries[key] != nil) || e != x.entries[key] {
					t.Fatalf("lookup of %q after a change returned the wrong entry (found = %v)", key, ok)
				}
				if x.rebuilding() && random.IntN(500) == 0 {
					steps++
					x.rebuildStep()
				}
				if i%2000 == 0 {
					if err := x.check(keys); err != nil {
						t.Fatal(err)
					}
				}
			}
			if err := x.check(keys); err != nil {
				t.Error(err)
			}
			if collisions := x.collisions.count.Load(); steps < 20 || rebuilds < 5 ||
				(collisions == 0) != (bits == 64) {
				t.Errorf("%d steps in %d rebuilds and %d collisions: too few", steps, rebuilds, collisions)
			}
			for key := range x.entries {
				x.drop(key)
			}
			for x.rebuilding() {
				x.rebuildStep()
			}
			if err := x.check(keys); err != nil || !x.collisions.empty() || x.maps.Load().current.Count() > 0 {
				t.Errorf("index is not empty after removing all keys: error %v, %d collisions",
					err, len(x.collisions.byKey))
			}
		})
	}
}

// A reader always finds an entry that exists during the whole test, while other keys with the same
// hash are added and removed. It never finds an entry of another key.
func TestReadersFindCollidingKeys(t *testing.T) {
	testtier.Standard(t)
	for _, c := range []struct{ bits, rest int }{{0, 0}, {1, 0}, {12, 2 * rebuildStep}} {
		t.Run(fmt.Sprint(c.bits, " bits"), func(t *testing.T) { readersFindCollidingKeys(t, c.bits, c.rest) })
	}
}

func readersFindCollidingKeys(t *testing.T, bits, rest int) {
	const others, staying = 12, 4
	random := rand.New(rand.NewPCG(uint64(bits), 2))
	x := newTestIndex(bits)
	for i := range rest { // enough entries for a rebuild of several steps
		x.put(fmt.Sprint("rest", i))
	}
	for i := range others { // most of these take the hash map's slot for their hash, and are removed later
		x.put(fmt.Sprint("go", i))
	}
	var stay []string
	for i := range staying {
		stay = append(stay, fmt.Sprint("stay", i))
		x.put(stay[i])
	}
	entries := make([]*Entry, len(stay))
	for i, key := range stay {
		entries[i] = x.entries[key]
	}
	stop := make(chan struct{})
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for i := 0; ; i = (i + 1) % len(stay) {
				select {
				case <-stop:
					return
				default:
				}
				if e, _ := x.lookup(stay[i]); e != entries[i] {
					t.Errorf("%q was not found", stay[i])
					return
				}
				if e, ok := x.lookup("go0"); ok && e.Key() != "go0" {
					t.Errorf("the lookup of go0 returned the entry of %q", e.Key())
					return
				}
			}
		})
	}
	for range 20_000 {
		key := fmt.Sprint("go", random.IntN(others))
		if x.entries[key] == nil {
			x.put(key)
		} else {
			if random.IntN(20+rest/5) == 0 && !x.rebuilding() {
				x.forceRebuild()
			}
			x.drop(key)
		}
		if x.rebuilding() && random.IntN(10) == 0 {
			x.rebuildStep()
		}
	}
	close(stop)
	readers.Wait()
	if err := x.check(stay); err != nil {
		t.Error(err)
	}
}

// The shards have increasing sizes, so they double one after the other. The last shard is nearly
// twice as large as the first.
func TestShardsAreOfDifferentSizes(t *testing.T) {
	testtier.Standard(t)
	if cmap.SHARD_COUNT != shards {
		t.Fatalf("cmap.SHARD_COUNT = %d, want %d", cmap.SHARD_COUNT, shards)
	}
	const keys = 1 << 20
	var count [shards]int
	for i := range keys {
		count[sharding(hashOf(fmt.Sprint("key", i)))]++
	}
	smallest, largest := keys, 0
	for i, n := range count {
		smallest, largest = min(smallest, n), max(largest, n)
		if n < keys/shards/2 || n > keys/shards*2 {
			t.Errorf("shard %d has %d of %d keys, want half to twice the average", i, n, keys)
		}
	}
	if ratio := float64(largest) / float64(smallest); ratio < 1.8 || ratio > 2.2 {
		t.Errorf("shards hold %d to %d keys, want a ratio of about 2", smallest, largest)
	}
}
