package integration

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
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
				c, ca, dir := &namedCluster{t: t}, testca.New("cluster"), t.TempDir()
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

// b starts at the previous address of c, and takes its name. Then DNS is corrected, and c starts.
func TestStaleNameOfDuplicateIsReplaced(t *testing.T) {
	t.Parallel()
	forEachSetup(t, "memory secret sharedCert", func(t *testing.T, c *namedCluster) {
		c.start("a", 1)
		c.start("b", 3)
		c.store()
		c.point(1, 3, 4)
		c.start("c", 4)
		time.Sleep(time.Minute)
		c.wantHealed()
	})
}

// b takes the name of c, which its certificate lacks.
func TestStaleNameIsReplacedByCertifiedOne(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "ownCert", func(t *testing.T, c *namedCluster) {
		c.start("a", 1)
		c.start("b", 3)
		time.Sleep(20 * time.Second)
		c.point(1, 3, 4)
		c.start("c", 4)
		time.Sleep(time.Minute)
		ok(t, c.Node(pod(1)).Cache.Set("k", "v"))
		c.wantHealed()
	})
}

// b takes the name of c, and c joins under its IP address, so neither is a duplicate.
func TestStaleNameLeadsToUnlistedNode(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory disk", func(t *testing.T, c *namedCluster) {
		c.startAll(1, 3, 4)
		c.point(1, 3, 4)
		time.Sleep(10 * time.Second)
		c.resetConnections()
		time.Sleep(time.Minute)
		c.wantHealed()
	})
}

// b takes the name of c, which stays down.
func TestStaleNameLeadsNowhere(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory disk", func(t *testing.T, c *namedCluster) {
		c.start("a", 1)
		c.start("b", 3)
		c.store()
		c.point(1, 3, 4)
		c.resetConnections()
		time.Sleep(time.Minute)
		c.wantHealed()
	})
}

// Each node has the name of another.
func TestStaleNamesAreRotated(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory disk secret sharedCert", func(t *testing.T, c *namedCluster) {
		c.startAll(2, 3, 1)
		c.point(2, 3, 1)
		c.resetConnections()
		time.Sleep(time.Minute)
		c.wantHealed()
	})
}

// b and c have each other's names, and keep a leader. a, whose name is right, must rejoin them.
func TestStaleNamesAdmitRestartedNode(t *testing.T) {
	t.Parallel()
	forEachSetup(t, "memory disk", func(t *testing.T, c *namedCluster) {
		c.startAll(1, 3, 2)
		c.point(1, 3, 2)
		time.Sleep(10 * time.Second)
		c.Kill(pod(1))
		time.Sleep(3 * time.Second)
		c.start("a", 1)
		time.Sleep(time.Minute)
		c.wantHealed()
	})
}

// The names are right, but for 90 s, the records are not. Meanwhile, all connections break.
func TestWrongRecordsKeepEntries(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, wrong := range [][]int{{2, 1, 3}, {2, 3, 1}, {1, 1, 1}, {7, 8, 9}} {
		t.Run(fmt.Sprint(wrong), func(t *testing.T) {
			forEachSetup(t, "memory disk ownCert", func(t *testing.T, c *namedCluster) {
				c.startAll(1, 2, 3)
				c.point(wrong...)
				time.Sleep(10 * time.Second)
				c.resetConnections()
				time.Sleep(80 * time.Second)
				wantWriters(t, c.Cluster, pods(1, 3)...)
				c.point(1, 2, 3)
				time.Sleep(15 * time.Second)
				c.wantHealed()
			})
		})
	}
}

// For a minute, the names lead to another cluster with the same name and no secret, and all connections break.
func TestWrongRecordsLeadToStaging(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory disk", func(t *testing.T, c *namedCluster) {
		c.startAll(1, 2, 3)
		for _, name := range pods(4, 6) {
			c.Start(name, imdgo.WithMembers(pods(4, 6)...))
		}
		time.Sleep(5 * time.Second)
		ok(t, c.Node(pod(4)).Cache.Set("k", "staging"))
		c.point(4, 5, 6)
		time.Sleep(10 * time.Second)
		c.resetConnections()
		time.Sleep(time.Minute)
		c.point(1, 2, 3)
		time.Sleep(30 * time.Second)
		wantGet(t, "k", "staging", c.Node(pod(4)))
		for _, name := range pods(4, 6) {
			c.Kill(name)
		}
		c.wantHealed()
	})
}

// The names move to new machines, and then back. The old nodes must end up with their names.
func TestWrongRecordsAreRolledBack(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
		c.startAll(1, 2, 3)
		c.point(4, 5, 6)
		for i, seed := range []string{"a", "b", "c"} {
			c.start(seed, 4+i)
		}
		time.Sleep(time.Minute)
		c.point(1, 2, 3)
		time.Sleep(30 * time.Second)
		for _, name := range pods(4, 6) {
			c.Kill(name)
		}
		time.Sleep(10 * time.Second)
		ok(t, c.Node(pod(1)).Cache.Set("k", "v"))
		c.wantHealed()
	})
}
