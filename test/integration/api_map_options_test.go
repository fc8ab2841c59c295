package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// pageMap is the map "pages", of either kind.
type pageMap struct {
	t   *testing.T
	set func(context.Context, string, []byte, ...imdgo.WriteOption) error
	ttl func(key string) time.Duration
}

type pageOpener func(n *imdgotest.Node, opts ...imdgo.MapOption) pageMap

// wantTTL writes to most partitions and checks the TTL that the entries get.
func (m pageMap) wantTTL(want time.Duration) {
	m.t.Helper()
	for i := range 20 {
		ok(m.t, m.set(ctx, fmt.Sprint(i), nil))
		if got := m.ttl(fmt.Sprint(i)); got.Round(time.Minute) != want {
			m.t.Fatalf("entry %d has the TTL %v, want %v", i, got, want)
		}
	}
}

// withPages runs a test on three nodes, for both kinds of maps.
func withPages(t *testing.T, durable bool, test func(*testing.T, *imdgotest.Cluster, pageOpener)) {
	for _, kind := range []string{"replicated", "partitioned"} {
		t.Run(fmt.Sprintf("%s,durable=%v", kind, durable), func(t *testing.T) {
			if durable || kind == "partitioned" {
				testtier.Standard(t)
			}
			t.Parallel()
			opts := []imdgotest.Option{imdgotest.WithCacheOptions(imdgo.WithPartitionCount(8))}
			if durable {
				opts = append(opts, imdgotest.WithDataDirs(t.TempDir()))
			}
			synctest.Test(t, func(t *testing.T) {
				test(t, imdgotest.NewCluster(t, 3, opts...), func(n *imdgotest.Node, opts ...imdgo.MapOption) pageMap {
					if kind == "replicated" {
						m := open[string, []byte](t, n.Cache, "pages", opts...)
						return pageMap{t, m.Set, func(key string) time.Duration { d, _ := m.TTL(key); return d }}
					}
					m := openPartitioned[[]byte](t, n.Cache, "pages", opts...)
					return pageMap{t, m.Set, func(key string) time.Duration {
						d, err := m.TTL(ctx, key)
						ok(t, err)
						return d
					}}
				})
			})
		})
	}
}

func restartNode(c *imdgotest.Cluster, name string) *imdgotest.Node {
	c.Stop(name)
	n := c.Start(name)
	c.WaitReady()
	return n
}

func optionsProblem(n *imdgotest.Node) string {
	all := n.Cache.Cluster().Problems()
	if i := slices.IndexFunc(all, func(p monitor.Problem) bool { return p.Name == "map_options_mismatch" }); i >= 0 {
		return all[i].Text
	}
	return ""
}

func TestOptionsOfPreviousReleaseAreDroppedBeforeFirstWrite(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, durable := range []bool{false, true} {
		withPages(t, durable, func(t *testing.T, c *imdgotest.Cluster, pages pageOpener) {
			pages(c.Node("n1"), imdgo.TTL(time.Hour), imdgo.MaxEntries(100), imdgo.NoEviction).wantTTL(time.Hour)
			n := restartNode(c, "n1")
			pages(n, imdgo.MaxBytes(2<<20)).wantTTL(0)
			if m := mapInfoOn(t, n, "pages"); m.MaxEntries != 0 || m.Policy != "S3FIFO" || m.MaxBytes != 2<<20 {
				t.Errorf("%+v, want only MaxBytes", m)
			}
			pages(n, imdgo.TTL(time.Hour)).wantTTL(time.Hour)
			pages(n).wantTTL(time.Hour) // another handle of the same process removes nothing
			pages(restartNode(c, "n1")).wantTTL(0)
		})
	}
}

func TestCanaryOptionsAreDroppedWithCanary(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, remove := range map[string]func(*imdgotest.Cluster){
		"leave":   func(c *imdgotest.Cluster) { c.Leave("n3") },
		"restart": func(c *imdgotest.Cluster) { restartNode(c, "n3") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withPages(t, name == "restart", func(t *testing.T, c *imdgotest.Cluster, pages pageOpener) {
				n1 := c.Node("n1")
				stable := pages(n1, imdgo.TTL(time.Hour))
				stable.wantTTL(time.Hour)
				pages(c.Node("n3"), imdgo.TTL(time.Minute), imdgo.NoEviction) // opening it is enough
				time.Sleep(3 * time.Second)
				stable.wantTTL(time.Minute)
				if text := optionsProblem(n1); !strings.Contains(text, "in effect: TTL(1m0s)") {
					t.Errorf("the problem is %q, want one that names the TTL", text)
				}
				remove(c)
				time.Sleep(7 * time.Second)
				stable.wantTTL(time.Hour)
				if text, m := optionsProblem(n1), mapInfoOn(t, n1, "pages"); text != "" || m.Policy != "S3FIFO" {
					t.Errorf("problem %q and policy %s, want none and S3FIFO", text, m.Policy)
				}
			})
		})
	}
}

func TestUnopenedMapKeepsItsOptions(t *testing.T) {
	t.Parallel()
	withPages(t, false, func(t *testing.T, c *imdgotest.Cluster, pages pageOpener) {
		pages(c.Node("n1"), imdgo.TTL(time.Hour)).wantTTL(time.Hour)
		n := restartNode(c, "n1")
		time.Sleep(7 * time.Second)
		if m := mapInfoOn(t, n, "pages"); m.TTL != time.Hour {
			t.Errorf("TTL = %v, want 1h", m.TTL)
		}
		pages(c.Node("n2")).wantTTL(0)
	})
}

func TestHandleWithoutOptionsUsesDeclaredTTLAfterDrop(t *testing.T) {
	t.Parallel()
	withPages(t, false, func(t *testing.T, c *imdgotest.Cluster, pages pageOpener) {
		pages(c.Node("n1"), imdgo.TTL(time.Hour)).wantTTL(time.Hour)
		settle()
		m := pages(c.Node("n2"))
		m.wantTTL(time.Hour)
		ok(t, c.Node("n2").Cache.Cluster().Drop(ctx, "pages"))
		m.wantTTL(time.Hour)
	})
}

// Every process opens the default map without options before the program can specify any.
func TestDefaultMapCountsAsOpenFromItsFirstWrite(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, open[string, any](t, c.Node("n1").Cache, "", imdgo.NoEviction).Set(ctx, "k", 1))
		n := restartNode(c, "n1")
		time.Sleep(7 * time.Second)
		if m := mapInfoOn(t, n, ""); m.Policy != "NoEviction" {
			t.Errorf("the policy is %s before any write, want NoEviction", m.Policy)
		}
		ok(t, n.Cache.Set("k", 2))
		if m := mapInfoOn(t, n, ""); m.Policy != "S3FIFO" {
			t.Errorf("the policy is %s after a write, want S3FIFO", m.Policy)
		}
	})
}

func TestHandleWithoutOptionsKeepsTheTTLAfterAnEmptyRestart(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		plain := openOn[int](t, s, "n1")
		ok(t, plain.Set(ctx, "tea", 1))
		openOn[int](t, s, "n1", imdgo.TTL(time.Minute))
		s.Kill("n2")
		s.Kill("n3")
		time.Sleep(10300 * time.Millisecond) // between two ticks of the reconciler
		s.Start("n2")
		s.Start("n3")
		eventually(t, "the cluster has restarted", func() bool { return plain.Set(ctx, "milk", 1) == nil })
		if e, err := plain.GetEntry(ctx, "milk"); err != nil || e.ExpiresAt.IsZero() {
			t.Errorf("GetEntry = %+v, %v, want an entry that expires", e, err)
		}
	})
}
