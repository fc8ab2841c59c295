package integration

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
)

// A namedCluster has the seeds a, b and c. Its nodes infer their names from DNS.
type namedCluster struct {
	*imdgotest.Cluster
	t       *testing.T
	dns     fakeResolver
	options func(seed string) []imdgo.Option
}

// forEachSetup plays a scenario with each of the named sets of options.
func forEachSetup(t *testing.T, setups string, play func(*testing.T, *namedCluster)) {
	for setup := range strings.FieldsSeq(setups) {
		t.Run(setup, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &namedCluster{t: t}
				ca := testca.New("cluster")
				dir := t.TempDir()
				c.options = func(seed string) []imdgo.Option {
					return map[string][]imdgo.Option{
						"disk":       {imdgo.WithDataDir(filepath.Join(dir, seed))},
						"secret":     {imdgo.WithSecret("0123456789abcdef0123456789abcdef")},
						"sharedCert": {imdgo.WithTLS(ca.Config("a", "b", "c"))},
						"ownCert":    {imdgo.WithTLS(ca.Config(seed))},
					}[setup]
				}
				c.Cluster = imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(
					imdgo.WithMembers("a,b,c"), imdgo.WithResolver(&c.dns), imdgo.WithClusterName("shop")))
				c.point(1, 2, 3)
				play(t, c)
			})
		})
	}
}

// point sets the pods to which a, b and c resolve.
func (c *namedCluster) point(pods ...int) {
	for i, name := range []string{"a", "b", "c"} {
		c.dns.set(name, pod(pods[i]))
	}
}

// start starts the instance that is meant to be the given seed.
func (c *namedCluster) start(seed string, at int) *imdgotest.Node {
	return c.Start(pod(at), c.options(seed)...)
}

// startAll starts a, b and c at the given pods, and stores an entry.
func (c *namedCluster) startAll(a, b, third int) {
	c.start("a", a)
	c.start("b", b)
	c.start("c", third)
	c.store()
}

func (c *namedCluster) store() {
	c.WaitReady()
	time.Sleep(3 * time.Second)
	ok(c.t, c.Nodes()[0].Cache.Set("k", "v"))
}

func (c *namedCluster) resetConnections() {
	for _, x := range c.Nodes() {
		for _, y := range c.Nodes() {
			if x.Name < y.Name {
				c.Reset(x.Name, y.Name)
			}
		}
	}
}

// wantHealed checks that all nodes hold the entry, accept writes, and receive each other's invalidations.
func (c *namedCluster) wantHealed() {
	c.t.Helper()
	var names []string
	for _, n := range c.Nodes() {
		names = append(names, n.Name)
	}
	wantWriters(c.t, c.Cluster, names...)
	wantGet(c.t, "k", "v", c.Nodes()...)
	for version, writer := range c.Nodes() {
		rows := open[string, int](c.t, writer.Cache, "rows")
		ok(c.t, rows.Invalidate(ctx, "row"))
		for _, n := range c.Nodes() {
			load := func(context.Context, string) (int, error) { return version, nil }
			got, err := open[string, int](c.t, n.Cache, "rows").GetOrLoad(ctx, "row", load, imdgo.TTL(time.Hour))
			if got != version || err != nil {
				c.t.Errorf("%s has version %d of the row (%v), want %d", n.Name, got, err, version)
			}
		}
	}
}
