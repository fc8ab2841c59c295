package integration

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

var bothKinds = []string{"replicated", "partitioned"}

// tenantValueSize is the size of the values that a tenant writes.
const tenantValueSize = 20_000

// tenant is a replicated or partitioned map that competes for the memory budget.
type tenant struct {
	t       *testing.T
	set     func(key string, value []byte) error
	len     func() int
	clear   func() error
	written int
}

func openTenant(t *testing.T, c *imdgo.Cache, kind string, opts ...imdgo.MapOption) *tenant {
	t.Helper()
	name := fmt.Sprint(kind, len(opts))
	if kind == "replicated" {
		m := open[string, []byte](t, c, name, opts...)
		set := func(key string, value []byte) error { return m.Set(ctx, key, value) }
		return &tenant{t: t, set: set, len: m.Len, clear: func() error { return m.Clear(ctx) }}
	}
	m := openPartitioned[[]byte](t, c, name, opts...)
	set := func(key string, value []byte) error { return m.Set(ctx, key, value) }
	return &tenant{t: t, set: set, clear: func() error { return m.Clear(ctx) }, len: func() int {
		n, err := m.Len(ctx)
		ok(t, err)
		return n
	}}
}

func (s *tenant) add() error {
	s.written++
	return s.set(fmt.Sprint(s.written), make([]byte, tenantValueSize))
}

// write adds roughly the given number of bytes and returns the exact total size of the values.
func (s *tenant) write(bytes int) int {
	s.t.Helper()
	for range bytes / tenantValueSize {
		ok(s.t, s.add())
	}
	return bytes / tenantValueSize * tenantValueSize
}

func (s *tenant) bytes() int { return s.len() * tenantValueSize }

// forEachLender runs test twice: with replicated maps lending their unused memory to partitioned maps, and
// the other way around. Each of the two nodes holds all entries, and reserves 3.5 MiB for each kind of map.
func forEachLender(t *testing.T, test func(t *testing.T, c *imdgotest.Cluster, lender, borrower string)) {
	testtier.Standard(t)
	t.Parallel()
	for i, lender := range bothKinds {
		t.Run(lender, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 2, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(12<<20),
					imdgo.WithTimeout(time.Minute)))
				defer newPressure(t, c).stop()
				ok(t, openTenant(t, c.Node("n1").Cache, "partitioned").clear()) // creates the partitions
				test(t, c, lender, bothKinds[1-i])
				ok(t, c.Converged(ctx))
			})
		})
	}
}

const tenantShare = 7 << 19

func TestMapsBorrowIdleMemoryAndReturnIt(t *testing.T) {
	testtier.Long(t)
	forEachLender(t, func(t *testing.T, c *imdgotest.Cluster, lenderKind, borrowerKind string) {
		lender, borrower := openTenant(t, c.Node("n1").Cache, lenderKind),
			openTenant(t, c.Node("n2").Cache, borrowerKind)
		want := func(when string, s *tenant, lo, hi int) {
			t.Helper()
			if got := s.bytes() * 100 / tenantShare; got < lo || got > hi {
				t.Fatalf("%s holds %d %% of its share, want %d to %d", when, got, lo, hi)
			}
		}
		borrower.write(3 * tenantShare)
		want("the borrower", borrower, 175, 200)
		if written := lender.write(tenantShare * 6 / 10); lender.bytes() != written {
			t.Fatalf("the lender has evicted %d bytes within its share", written-lender.bytes())
		}
		for range 10 {
			lender.write(tenantShare / 5)
			borrower.write(tenantShare / 5)
		}
		want("the full lender", lender, 85, 106)
		want("the full borrower", borrower, 85, 106)
		ok(t, borrower.clear())
		time.Sleep(3 * time.Second)
		lender.write(2 * tenantShare)
		want("the previous lender", lender, 175, 200)
	})
}

func TestNoEvictionMapGetsExactlyItsShare(t *testing.T) {
	testtier.Long(t)
	forEachLender(t, func(t *testing.T, c *imdgotest.Cluster, lender, borrower string) {
		locks := openTenant(t, c.Node("n1").Cache, lender, imdgo.NoEviction)
		fill := func(when string) {
			for range 2 * tenantShare / tenantValueSize {
				if err := locks.add(); !errors.Is(err, imdgo.ErrFull) {
					ok(t, err)
				}
			}
			if got := locks.bytes() * 100 / tenantShare; got < 75 || got > 100 {
				t.Fatalf("%s, the map holds %d %% of its share", when, got)
			}
		}
		fill("with free memory")
		ok(t, locks.clear())
		time.Sleep(3 * time.Second)
		openTenant(t, c.Node("n2").Cache, borrower).write(3 * tenantShare)
		fill("with a borrower")
	})
}

// The lender is empty and has lent out most of its memory. It then receives a value that is several times
// larger than its remaining limit.
func TestLargeWriteWaitsForLentMemory(t *testing.T) {
	testtier.Long(t)
	write := func(size int, delay time.Duration) func(*testing.T) {
		return func(t *testing.T) {
			forEachLender(t, func(t *testing.T, c *imdgotest.Cluster, lender, borrower string) {
				m := openTenant(t, c.Node("n1").Cache, lender)
				openTenant(t, c.Node("n2").Cache, borrower).write(3 * tenantShare)
				c.Delay("n1", "n2", delay)
				ok(t, m.set("large", make([]byte, size)))
				c.Heal()
			})
		}
	}
	t.Parallel()
	t.Run("largest write", write(680_000, time.Millisecond)) // a third of the Raft log's 2 MiB
	// Raising the limit takes more than a second. The link carries 256 KiB per delay, so a larger value
	// would hold up the heartbeats, and could cause an election.
	t.Run("slow link", write(200_000, 120*time.Millisecond))
}

func TestCacheOfStringsFillsItsBudget(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const budget = 20 << 20
		c := imdgotest.NewCluster(t, 1, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget))).Node("n1").Cache
		m := open[int, string](t, c, "pages")
		for i := 0; c.Stats().Evictions == 0; i++ {
			ok(t, m.Set(ctx, i, strings.Repeat("v", 10_000)))
		}
		if s := c.Stats(); s.UsedBytes < budget*85/100 || s.UsedBytes-s.LogBytes < budget*849/1000 {
			t.Errorf("eviction started at %d of %d bytes, including %d bytes of log", s.UsedBytes, budget, s.LogBytes)
		}
	})
}

func TestPartitionedMapHoldsMoreThanReplicatedMap(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const budget = 20 << 20
	held := make(map[string]int)
	for _, kind := range bothKinds {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget)))
			m := openTenant(t, c.Node("n1").Cache, kind)
			m.write(2 * budget)
			held[kind] = m.len()
			checkBudgets(t, c)
		})
	}
	t.Log(held)
	if 100*held["partitioned"] < 125*held["replicated"] {
		t.Error("want 1.25 times as many entries in the partitioned map")
	}
}

// The two kinds of map take memory from each other. Every value is read, so that it is also decoded.
func TestHeapStaysWithinTheBudgetWhileSharesShift(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	text := strings.Repeat("v", 5000)
	type numbers struct {
		Text string
		IDs  []int64
	}
	var lines []any
	for i := range 10 {
		lines = append(lines, map[string]any{"sku": fmt.Sprint("A-100", i), "qty": 2, "price": 9.5})
	}
	t.Run("string", func(t *testing.T) { shiftShares(t, text) })
	t.Run("small numbers", func(t *testing.T) { shiftShares(t, numbers{text, make([]int64, 500)}) })
	t.Run("document", func(t *testing.T) { shiftShares(t, map[string]any{"text": text, "lines": lines}) })
}

func shiftShares[V any](t *testing.T, value V) {
	synctest.Test(t, func(t *testing.T) {
		const budget, batch = 20 << 20, 20
		c := imdgotest.NewCluster(t, 1, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget))).Node("n1").Cache
		before, peak, key := footprint.Heap(), int64(0), 0
		r, p := open[string, V](t, c, "replicated"), openPartitioned[V](t, c, "partitioned")
		fill := func(setMany func(map[string]V) error, get func(string)) {
			for i := range budget / 5000 / batch {
				values := make(map[string]V)
				for range batch {
					key++
					values[fmt.Sprint(key)] = value
				}
				ok(t, setMany(values))
				for key := range values {
					get(key)
				}
				if i%20 == 0 {
					peak = max(peak, footprint.Heap()-before)
				}
			}
		}
		fillReplicated := func() {
			fill(func(v map[string]V) error { return r.SetMany(ctx, v) }, func(key string) { r.Get(key) })
		}
		fillPartitioned := func() {
			fill(func(v map[string]V) error { return p.SetMany(ctx, v) }, func(key string) { _, _ = p.Get(ctx, key) })
		}
		fillReplicated()
		fillPartitioned()
		ok(t, r.Clear(ctx))
		time.Sleep(3 * time.Second)
		fillPartitioned()
		fillReplicated()
		t.Logf("the heap peaks at %d %% of the budget", peak*100/budget)
		if peak > budget*11/10 || peak < budget*7/10 {
			t.Error("want 70 to 110 %")
		}
	})
}
