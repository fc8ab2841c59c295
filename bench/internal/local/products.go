package local

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/bench/internal/load"
)

// ProductArgs describes a product workload.
type ProductArgs struct {
	Kind     string
	Products int // number of entries
	Call     Call
	Budget   Budget
	Uniform  bool // otherwise the keys follow a Zipf distribution
}

// Call selects what is measured.
type Call int

// The calls.
const (
	Get      Call = iota
	LoadHit       // GetOrLoad of a stored key
	LoadMiss      // GetOrLoad of a new key
	Set           // of a stored key
)

// Budget selects imdgo's memory budget.
type Budget int

// The budgets.
const (
	Full    Budget = iota // gives imdgo the live heap of otter
	Partial               // the entries take 40 % of it
	Default               // leaves most of the memory free
)

// zipfExponent is the skew of the key popularity, the default of YCSB.
const zipfExponent = 0.99

// productKinds are the kinds of caches that run the product workloads.
var productKinds = []string{"imdgo", "otter", "otter coarse"}

// RunsProducts reports whether the named kind of cache runs the product workloads.
func RunsProducts(kind string) bool { return slices.Contains(productKinds, kind) }

// OpenProducts creates a cache, and fills it for a product workload.
func (h *Host) OpenProducts(args ProductArgs, _ *struct{}) error {
	return products.host(h, args)
}

// host sets up h to run a workload on a filled and warm cache.
func (t valueType[V]) host(h *Host, args ProductArgs) error {
	next := load.Zipf(args.Products, zipfExponent)
	if args.Uniform {
		next = uniform(args.Products)
	}
	if err := h.prepare(next); err != nil {
		return err
	}
	opened, err := t.open(args)
	if err != nil {
		return err
	}
	c := opened.(loadingCache[V])
	h.cache = c
	if args.Budget != Full {
		t.readAll(c, args.Products) // imdgo has room to keep every value decoded
	}
	c.Read(drawKeys(3*args.Products, next), t.use)

	value := t.create(0)
	switch args.Call {
	case Get:
		h.call = func(keys []string) int { return c.Read(keys, t.use) }
	case LoadHit:
		var rejected V // so that a miss fails the round
		h.call = func(keys []string) int { return c.Load(keys, rejected, t.use) }
	case LoadMiss:
		h.next = sequence(args.Products)
		h.call = func(keys []string) int { return c.Load(cloned(keys), value, t.use) }
	case Set:
		h.call = func(keys []string) int { return c.Write(cloned(keys), value) }
	}
	return nil
}

// cloned returns copies of drawn keys, which share their memory: a cache that stored one would retain them all.
func cloned(keys []string) []string {
	copies := make([]string, len(keys))
	for i, key := range keys {
		copies[i] = strings.Clone(key)
	}
	return copies
}

// open returns a cache that holds args.Products values.
func (t valueType[V]) open(args ProductArgs) (Cache[V], error) {
	n := args.Products
	switch {
	case args.Kind != "imdgo":
		return t.filled(func(n int) (Cache[V], error) { return newOtterOfKind[V](args.Kind, n) }, n)
	case args.Budget == Default && args.Call == LoadHit:
		return t.filled(newImdgoMember[V], n)
	case args.Budget == Default:
		return t.filled(newImdgo[V], n)
	case args.Budget == Partial:
		full, err := t.fullImdgo(n, 0)
		if err != nil {
			return nil, err
		}
		budget := full.cache.Stats().BudgetBytes * 100 / 40
		if err := full.Close(); err != nil {
			return nil, err
		}
		return t.filled(func(int) (Cache[V], error) { return openImdgoByPercent[V](budget) }, n)
	}
	heap, err := t.otterHeap(n)
	if err != nil {
		return nil, err
	}
	return t.fullImdgo(n, heap)
}

func newOtterOfKind[V any](kind string, capacity int) (Cache[V], error) {
	switch kind {
	case "otter":
		return newOtter[V](capacity)
	case "otter coarse":
		return newOtterCoarse[V](capacity)
	}
	return nil, fmt.Errorf("cache %q does not run the product workloads", kind)
}

// openImdgoByPercent returns a cache with the given budget in bytes, but configured through WithMemoryPercent.
// It opens a temporary cache to find out how many bytes a percentage corresponds to.
func openImdgoByPercent[V any](budget int64) (Cache[V], error) {
	probe, err := openImdgo[V](imdgo.WithMemoryPercent(10))
	if err != nil {
		return nil, err
	}
	tenth := probe.cache.Stats().BudgetBytes
	if err := probe.Close(); err != nil {
		return nil, err
	}
	return openImdgo[V](imdgo.WithMemoryPercent(10 * float64(budget) / float64(tenth)))
}

// otterHeap returns the live heap of an otter cache with n values.
func (t valueType[V]) otterHeap(n int) (int64, error) {
	before, err := usageAfterGC()
	if err != nil {
		return 0, err
	}
	c, err := t.filled(newOtter[V], n)
	if err != nil {
		return 0, err
	}
	after, err := usageAfterGC()
	return after.Heap - before.Heap, errors.Join(err, c.Close())
}

// fullImdgo returns a cache that holds n values in the given live heap, decoded values included. If they need
// more, its budget is just large enough for them. It finds the budget by trial, so that it does not need to know
// what imdgo charges for an entry.
func (t valueType[V]) fullImdgo(n int, heap int64) (*imdgoCache[V], error) {
	const (
		attempts  = 12
		margin    = 1.005 // small, because imdgo would use spare memory for decoded values
		tolerance = 0.015
	)
	before, err := usageAfterGC()
	if err != nil {
		return nil, err
	}
	smallest := max(int64(n)*256, 1<<20) // no smaller budget is tried
	budget := max(heap, smallest)
	for attempt := range attempts {
		c, err := openImdgo[V](imdgo.WithMemoryBytes(budget))
		if err != nil {
			return nil, err
		}
		if err := t.store(c, n); err != nil {
			return nil, err
		}
		kept := c.entries.Len()
		switch {
		case kept < n:
			growth := margin * float64(n) / float64(max(kept, 1))
			if growth > 1.2 { // fixed costs would make a long step overshoot
				growth = min(0.9*growth, 2)
			}
			smallest = int64(float64(budget) * growth)
			budget = smallest
		case heap == 0:
			return c, nil
		default:
			// Fill the memory for decoded values. Popular keys come first, because imdgo replaces values slowly.
			c.Read(drawKeys(n, load.Zipf(n, zipfExponent)), t.use)
			t.readAll(c, n)
			after, err := usageAfterGC()
			if err != nil {
				return nil, errors.Join(err, c.Close())
			}
			spare := heap - (after.Heap - before.Heap)
			near := math.Abs(float64(spare)) <= tolerance*float64(heap)
			cannotShrink := spare < 0 && budget == smallest
			// The log's size varies, so the search may not converge. The report shows the heap that it reached.
			if near || cannotShrink || attempt >= attempts/2 {
				return c, nil
			}
			budget = max(budget+spare, smallest)
		}
		if err := c.Close(); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("no budget up to %d bytes holds %d values", budget, n)
}
