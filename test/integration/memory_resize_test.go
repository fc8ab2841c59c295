package integration

import (
	"fmt"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// setBudgetOfOnePercent sets GOMEMLIMIT so that one percent of it is budget. Tests that call it must not
// run in parallel.
func setBudgetOfOnePercent(budget int64) (previousLimit int64) {
	return debug.SetMemoryLimit(100 * budget)
}

func TestBudgetFollowsTheMemoryLimit(t *testing.T) {
	testtier.Long(t)
	for _, kind := range bothKinds {
		t.Run(kind, func(t *testing.T) {
			defer debug.SetMemoryLimit(setBudgetOfOnePercent(10 << 20))
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 2, imdgotest.WithCacheOptions(imdgo.WithMemoryPercent(1)))
				m := openTenant(t, c.Node("n1").Cache, kind)
				resize := func(budget, want int64) {
					t.Helper()
					setBudgetOfOnePercent(budget)
					time.Sleep(time.Minute + 5*time.Second)
					for _, n := range c.Nodes() {
						if s := n.Cache.Stats(); s.BudgetBytes != want || s.UsedBytes > want {
							t.Fatalf("%s uses %d of %d bytes, want %d", n.Name, s.UsedBytes, s.BudgetBytes, want)
						}
					}
				}
				m.write(10 << 20)
				before := m.bytes()
				resize(9<<20+512<<10, 10<<20)
				resize(5<<20, 5<<20)
				resize(20<<20, 20<<20)
				m.write(16 << 20)
				if m.bytes() < 2*before {
					t.Errorf("the map holds %d bytes, and held %d in half of the budget", m.bytes(), before)
				}
			})
		})
	}
}

func TestMomentaryMemoryLimitEvictsNothing(t *testing.T) {
	testtier.Standard(t)
	defer debug.SetMemoryLimit(setBudgetOfOnePercent(20 << 20))
	synctest.Test(t, func(t *testing.T) {
		started := time.Now()
		c := imdgotest.NewCluster(t, 1, imdgotest.WithCacheOptions(imdgo.WithMemoryPercent(1))).Node("n1").Cache
		m := openTenant(t, c, "replicated")
		written := m.write(3 << 20)
		time.Sleep(time.Until(started.Add(time.Minute - time.Second/2)))
		setBudgetOfOnePercent(4 << 20)
		time.Sleep(time.Second) // the node reads the limit
		setBudgetOfOnePercent(20 << 20)
		time.Sleep(10 * time.Second)
		if budget := c.Stats().BudgetBytes; m.bytes() != written || budget != 20<<20 {
			t.Errorf("%d of %d bytes are left, and the budget is %d", m.bytes(), written, budget)
		}
	})
}

func TestNodeShrinksBelowItsNoEvictionEntries(t *testing.T) {
	testtier.Standard(t)
	for _, kind := range bothKinds {
		t.Run(kind, func(t *testing.T) {
			defer debug.SetMemoryLimit(setBudgetOfOnePercent(20 << 20))
			synctest.Test(t, func(t *testing.T) {
				n := imdgotest.NewCluster(t, 1, imdgotest.WithCacheOptions(imdgo.WithMemoryPercent(1))).Node("n1")
				locks := openTenant(t, n.Cache, kind, imdgo.NoEviction)
				written := locks.write(5 << 20)
				setBudgetOfOnePercent(4 << 20)
				time.Sleep(time.Minute + 5*time.Second)
				wantProblem(t, n, "memory_budget_unsafe", "NoEviction")
				wantErr(t, locks.set("new", make([]byte, 100)), imdgo.ErrFull)
				if locks.bytes() != written {
					t.Errorf("%d of %d bytes are left", locks.bytes(), written)
				}
			})
		})
	}
}

// A release lowers the memory limit of the pods.
func TestSmallerNodeJoinsIfNoEvictionEntriesFit(t *testing.T) {
	testtier.Standard(t)
	defer debug.SetMemoryLimit(setBudgetOfOnePercent(20 << 20))
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryPercent(1)))
		n1 := c.Node("n1")
		pages, locks := openTenant(t, n1.Cache, "replicated"), openTenant(t, n1.Cache, "replicated", imdgo.NoEviction)
		written, pinned := pages.write(4<<20), locks.write(2<<20)

		err := c.Start("tiny", imdgo.WithMemoryPercent(0.2)).Cache.WaitReady(ctx)
		if !strings.Contains(fmt.Sprint(err), "never evicted") || pages.bytes() != written {
			t.Fatalf("WaitReady returns %v, and %d of %d bytes are left", err, pages.bytes(), written)
		}
		c.Kill("tiny")

		small := c.Start("small", imdgo.WithMemoryPercent(0.4))
		ok(t, small.Cache.WaitReady(ctx))
		checkBudgets(t, c)
		if pages.bytes() >= written || locks.bytes() != pinned {
			t.Errorf("%d evictable and %d pinned bytes are left", pages.bytes(), locks.bytes())
		}
		wantProblem(t, n1, "memory_budget_low", "as much memory")
		if p := problemsNamed(n1.Cache, "memory_budget_low"); p[0].NodeID != small.Cache.Stats().NodeID {
			t.Errorf("the problem names another node: %+v", p)
		}
		c.Leave("small")
		wantResolved(t, c, 3*time.Second, "memory_budget_low")
	})
}
