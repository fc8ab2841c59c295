package local

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/bench/internal/load"
	"github.com/inelpandzic/imdgo/bench/internal/process"
)

func TestEveryCacheIsReadAndFilled(t *testing.T) {
	for _, kind := range Kinds {
		t.Run(kind.Name, func(t *testing.T) {
			if reason := kind.SkipReason(); reason != "" {
				t.Skip(reason)
			}
			h := new(Host)
			if err := h.Open(kind.Name, nil); err != nil {
				t.Fatal(err)
			}
			var r Reads
			err := h.Reads(ReadsArgs{Procs: 2, For: time.Millisecond}, &r)
			if err != nil || r.Nanoseconds <= 0 {
				t.Errorf("Reads() = %+v, %v; want a positive duration", r, err)
			}
			if err := h.Close(); err != nil {
				t.Error(err)
			}
			if kind.Bytes == nil {
				return
			}
			var f FillResult
			err = h.Fill(FillArgs{Kind: kind.Name, Entries: 10_000}, &f)
			if err != nil || f.Heap < 10_000*116 {
				t.Errorf("Fill() = %+v, %v; want at least 116 bytes of heap per entry", f, err)
			}
		})
	}
}

func TestUnknownCacheIsRejected(t *testing.T) {
	if err := new(Host).Open("none", nil); err == nil {
		t.Error("open of an unknown cache succeeded, want an error")
	}
	if err := new(Host).Fill(FillArgs{Kind: "none"}, new(FillResult)); err == nil {
		t.Error("fill of an unknown cache succeeded, want an error")
	}
}

func TestProductWorkloadsHitInEveryCache(t *testing.T) {
	for _, kind := range productKinds {
		for _, args := range []ProductArgs{
			{Budget: Full}, {Budget: Default}, {Call: LoadHit},
			{Uniform: true, Budget: Partial}, {Call: LoadMiss}, {Call: Set, Budget: Default},
		} {
			args.Kind, args.Products = kind, 5000
			t.Run(fmt.Sprint(args), func(t *testing.T) {
				h := new(Host)
				if err := h.OpenProducts(args, nil); err != nil {
					t.Fatal(err)
				}
				var r Reads
				err := h.Reads(ReadsArgs{Procs: 2, For: 10 * time.Millisecond}, &r)
				if err != nil || r.Nanoseconds <= 0 {
					t.Errorf("Reads() = %+v, %v; want a positive duration", r, err)
				}
				if err := h.Close(); err != nil {
					t.Error(err)
				}
			})
		}
	}
}

func TestBudgetHoldsNineTenthsOfOttersEntries(t *testing.T) {
	const memory = 32 << 20
	const n = memory / 384 // more products than fit
	otterHeap, err := products.otterHeap(n)
	if err != nil {
		t.Fatal(err)
	}
	before, err := usageAfterGC()
	if err != nil {
		t.Fatal(err)
	}
	c, err := openImdgo[Product](imdgo.WithMemoryBytes(memory))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := products.store(c, n); err != nil {
		t.Fatal(err)
	}
	entries := int64(products.readAll(c, n))
	after, err := usageAfterGC()
	if err != nil {
		t.Fatal(err)
	}
	heap := after.Heap - before.Heap
	otterEntries := n * memory / otterHeap
	if entries < otterEntries*9/10 || heap > memory*11/10 {
		t.Errorf("got %d entries in %d bytes; want 90%% of otter's %d within 110%% of the memory", entries, heap,
			otterEntries)
	}
}

func TestFullImdgoEvictsWhenOverfilled(t *testing.T) {
	const n = 60_000
	c, err := products.fullImdgo(n, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := products.store(c, n+n/10); err != nil {
		t.Fatal(err)
	}
	if stats := c.cache.Stats(); stats.Evictions == 0 {
		t.Errorf("got no evictions after writing 10%% more entries: %+v", stats)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
}

func TestFullImdgoHasOttersHeap(t *testing.T) {
	heaps := make(map[string]int64)
	for _, kind := range []string{"imdgo", "otter"} {
		h := new(Host)
		if err := h.OpenProducts(ProductArgs{Kind: kind, Products: 60_000}, nil); err != nil {
			t.Fatal(err)
		}
		var r Reads
		err := h.Reads(ReadsArgs{Procs: 1, For: time.Millisecond}, &r)
		if err := errors.Join(err, h.Close()); err != nil {
			t.Fatal(err)
		}
		heaps[kind] = r.Heap
	}
	if ratio := float64(heaps["imdgo"]) / float64(heaps["otter"]); ratio < 0.9 || ratio > 1.1 {
		t.Errorf("live heaps = %v, want them within 10%% of each other", heaps)
	}
}

// Without the heap of a service, a small cache would be charged a collection for every few megabytes of garbage.
func TestSmallCacheRunsBesideTheHeapOfAService(t *testing.T) {
	h := new(Host)
	if err := h.OpenProducts(ProductArgs{Kind: "otter", Products: 1000, Call: Set}, nil); err != nil {
		t.Fatal(err)
	}
	var r Reads
	err := h.Reads(ReadsArgs{Procs: 1, For: time.Millisecond}, &r)
	if err := errors.Join(err, h.Close()); err != nil {
		t.Fatal(err)
	}
	usage, err := usageAfterGC()
	if err != nil {
		t.Fatal(err)
	}
	if usage.Heap < process.ServiceHeapBytes {
		t.Errorf("the process keeps %d bytes alive, want at least %d", usage.Heap, process.ServiceHeapBytes)
	}
	if r.Heap > process.ServiceHeapBytes/2 {
		t.Errorf("the cache is said to take %d bytes, which include the heap of the service", r.Heap)
	}
}

// The calls allocate, but the collector is off while they run, so its cost can only come from the charge.
func TestRoundsHaveFreshKeysAndPayForGarbage(t *testing.T) {
	var last string
	h := &Host{next: sequence(0), call: func(keys []string) int {
		if keys[0] <= last {
			return 0
		}
		last = cloned(keys)[len(keys)-1]
		return len(keys)
	}}
	for range 2 {
		var r Reads
		err := h.Reads(ReadsArgs{Procs: 1, For: time.Millisecond}, &r)
		if err != nil || r.Collector <= 0 || r.Nanoseconds <= r.Collector {
			t.Errorf("Reads() = %+v, %v; want a time that includes a charge for the collector", r, err)
		}
	}
}

func TestZipfKeysFollowTheDistribution(t *testing.T) {
	counts := make(map[string]int)
	for _, key := range drawKeys(100_000, load.Zipf(1000, zipfExponent)) {
		counts[key]++
	}
	// The weights of 1,000 ranks sum to 7.73, so the first gets 12.9 % and the tenth 1.32 %.
	sorted := slices.Sorted(maps.Values(counts))
	slices.Reverse(sorted)
	if sorted[0] < 12_500 || sorted[0] > 13_400 || sorted[9] < 1200 || sorted[9] > 1450 {
		t.Errorf("the ten most popular keys were drawn %v times", sorted[:10])
	}
}
