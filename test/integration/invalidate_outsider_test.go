package integration

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// In this file, a process runs outside its cluster, so its invalidations do not arrive.

const (
	outsiderBound      = 62 * time.Second // on staleness, once the members know of the outsider; reading takes time too
	earlyOutsiderBound = 85 * time.Second // before that
)

// A rowCache is the part that all kinds of map share.
type rowCache interface {
	GetOrLoad(ctx context.Context, key string, load func(context.Context, string) (string, error),
		opts ...imdgo.WriteOption) (string, error)
	Invalidate(context.Context, ...string) error
	InvalidateAll(context.Context) error
}

var rowKeys = manyKeys("row", 10)

// openRows opens a map for each kind of invalidation, and of map.
func openRows(t *testing.T, n *imdgotest.Node) map[string]rowCache {
	ttl, tags := imdgo.TTL(time.Hour), imdgo.TagsFunc(func(_, _ string) []string { return []string{"rows"} })
	local, err := imdgo.OpenInvalidationMap[string, string](n.Cache, "local", ttl)
	ok(t, err)
	return map[string]rowCache{
		"keys":        open[string, string](t, n.Cache, "keys", ttl),
		"all":         open[string, string](t, n.Cache, "all", ttl),
		"tags":        open[string, string](t, n.Cache, "tags", ttl, tags),
		"local":       local,
		"partitioned": openPartitioned[string](t, n.Cache, "partitioned", ttl),
	}
}

// A rowTable is a table in a database, which the members cache in each kind of map.
type rowTable struct {
	t       *testing.T
	members []map[string]rowCache
	row     string
	changed time.Time
}

func cacheRows(t *testing.T, members ...*imdgotest.Node) *rowTable {
	r := &rowTable{t: t, row: "old"}
	for _, n := range members {
		r.members = append(r.members, openRows(t, n))
	}
	r.staleKinds()
	time.Sleep(time.Second)
	return r
}

// staleKinds reads all rows on all members, and returns the kinds of map that have served an old one.
func (r *rowTable) staleKinds() (kinds []string) {
	for _, member := range r.members {
		for kind, m := range member {
			for _, key := range rowKeys {
				got, err := m.GetOrLoad(ctx, key, loadValue(r.row))
				ok(r.t, err)
				if got != r.row {
					kinds = append(kinds, kind)
				}
			}
		}
	}
	return kinds
}

// change changes all rows, and invalidates them on n.
func (r *rowTable) change(n *imdgotest.Node) {
	r.row, r.changed = r.row+"'", time.Now()
	m, noWait := openRows(r.t, n), canceledContext()
	ok(r.t, m["all"].InvalidateAll(noWait))
	ok(r.t, n.Cache.InvalidateTags(noWait, "rows"))
	for _, kind := range []string{"keys", "local", "partitioned"} {
		ok(r.t, m[kind].Invalidate(noWait, rowKeys...))
	}
}

// wantFreshWithin checks for how long after the change any member serves an old row.
func (r *rowTable) wantFreshWithin(bound time.Duration) {
	r.t.Helper()
	stale := make(map[string]time.Duration)
	for kinds := r.staleKinds(); len(kinds) > 0 && time.Since(r.changed) < 5*time.Minute; kinds = r.staleKinds() {
		for _, kind := range kinds {
			stale[kind] = time.Since(r.changed).Round(time.Second)
		}
		time.Sleep(time.Second)
	}
	r.t.Logf("measured: stale for %v", stale)
	if slices.ContainsFunc(slices.Collect(maps.Values(stale)), func(d time.Duration) bool { return d > bound }) {
		r.t.Errorf("old rows were served for over %v", bound)
	}
}

// A loadCounter counts the reloads of 50 old entries.
type loadCounter struct {
	c     *namedCluster
	loads atomic.Int64
}

func (c *namedCluster) countLoads(n *imdgotest.Node) *loadCounter {
	l := &loadCounter{c: c}
	l.read(n, 70*time.Second)
	l.loads.Add(-50)
	return l
}

// read reads the entries on n every other second, for d.
func (l *loadCounter) read(n *imdgotest.Node, d time.Duration) {
	m := open[string, int64](l.c.t, n.Cache, "counted", imdgo.TTL(time.Hour))
	load := func(context.Context, string) (int64, error) { return l.loads.Add(1), nil }
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(2 * time.Second) {
		for _, key := range manyKeys("k", 50) {
			_, err := m.GetOrLoad(ctx, key, load)
			ok(l.c.t, err)
		}
	}
}

// want checks the number of reloads since the last call.
func (l *loadCounter) want(when string, least, most int64) {
	l.c.t.Helper()
	got := l.loads.Swap(0)
	l.c.t.Logf("measured: %d reloads %s", got, when)
	if got < least || got > most {
		l.c.t.Errorf("%d reloads %s, want %d to %d", got, when, least, most)
	}
}

// startOutsider starts a process that will not join. It is killed at the end of the test, unless it has stopped.
func (c *namedCluster) startOutsider(at int, opts ...imdgo.Option) *imdgotest.Node {
	n := c.Start(pod(at), append(c.options(fmt.Sprint("outsider", at)), opts...)...)
	c.t.Cleanup(func() {
		if slices.Contains(c.Nodes(), n) {
			c.Kill(n.Name)
		}
	})
	return n
}

// displaceJob starts a job that takes the name of c, and then c.
func (c *namedCluster) displaceJob() (job *imdgotest.Node, members []*imdgotest.Node) {
	members = append(members, c.start("a", 1), c.start("b", 2))
	job = c.startOutsider(3)
	c.store()
	c.point(1, 2, 4)
	return job, append(members, c.start("c", 4))
}

// startGreen starts another cluster with the same names and secret, which has its own DNS.
func (c *namedCluster) startGreen() (nodes []*imdgotest.Node) {
	dns := new(fakeResolver)
	for i, name := range []string{"a", "b", "c"} {
		dns.set(name, pod(4+i))
	}
	for i := range 3 {
		nodes = append(nodes, c.startOutsider(4+i, imdgo.WithResolver(dns)))
	}
	time.Sleep(10 * time.Second)
	return nodes
}

func TestOutsiderWithTakenName(t *testing.T) {
	t.Parallel()
	forEachSetup(t, "memory disk secret", func(t *testing.T, c *namedCluster) {
		job, members := c.displaceJob()
		time.Sleep(2 * time.Minute)
		wantNotReady(t, job, "resolves to another process")
		rows := cacheRows(t, members...)
		rows.change(job)
		rows.wantFreshWithin(outsiderBound)
	})
}

// The names are rotated, and one node is removed. Its name leads to one member, and another holds its right name.
func TestOutsiderWithoutNamesake(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
		members := []*imdgotest.Node{c.start("a", 1), c.start("b", 2)}
		outsider := c.startOutsider(3)
		c.store()
		c.point(2, 3, 1)
		c.Isolate(pod(3))
		time.Sleep(90 * time.Second)
		c.Heal()
		time.Sleep(90 * time.Second)
		wantWriters(t, c.Cluster, pod(1), pod(2))
		rows := cacheRows(t, members...)
		rows.change(outsider)
		rows.wantFreshWithin(outsiderBound)
	})
}

// The node with the smaller name opens the connection, so only the first of these outsiders can send a request.
func TestOutsiderWithWrongAddress(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, addr := range []string{pod(99), "nowhere"} {
		t.Run(addr, func(t *testing.T) {
			forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
				c.startAll(1, 2, 3)
				rows := cacheRows(t, c.Nodes()...)
				outsider := c.startOutsider(4, imdgo.WithAdvertiseAddr(addr))
				rows.change(outsider) // before any member has noticed
				rows.wantFreshWithin(earlyOutsiderBound)
				rows.change(outsider)
				rows.wantFreshWithin(outsiderBound)
			})
		})
	}
}

func TestOutsiderInvalidatesAndExits(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, exit := range []string{"Close", "crash"} {
		t.Run(exit, func(t *testing.T) {
			forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
				job, members := c.displaceJob()
				time.Sleep(2 * time.Minute)
				rows := cacheRows(t, members...)
				rows.change(job)
				if exit == "Close" {
					wantErrText(t, job.Cache.Close(), "invalidations are lost")
				}
				c.Kill(job.Name)
				rows.wantFreshWithin(outsiderBound)
				l := c.countLoads(members[0])
				l.read(members[0], 2*time.Minute)
				l.want("after the outsider has gone", 0, 0)
			})
		})
	}
}

// Only c knows of the job. Its check-out must not vouch for the time in which it has not checked in.
func TestOutsiderOutlivesItsWitness(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory disk", func(t *testing.T, c *namedCluster) {
		job, members := c.displaceJob()
		time.Sleep(2 * time.Minute)
		rows := cacheRows(t, members[:2]...)
		rows.change(job)
		c.Kill(job.Name)
		seen := len(eventsOf(members[0].Cache, 0))
		wantFasterThan(t, 2*time.Second, func() { ok(t, members[2].Cache.Close()) })
		rows.wantFreshWithin(outsiderBound)
		for _, e := range eventsOf(members[0].Cache, 0)[seen:] {
			if e.Name == "invalidation_gap" && !strings.Contains(e.Details["cause"], "outside the cluster") {
				t.Errorf("a gap has the cause %q", e.Details["cause"])
			}
		}
	})
}

// The old side of a switch has data directories, so it keeps its leader. Neither side gets the other's invalidations.
func TestOutsidersOfSwitch(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "disk", func(t *testing.T, c *namedCluster) {
		c.startAll(1, 2, 3)
		blue, green := c.Nodes(), c.startGreen()
		c.point(4, 5, 6)
		time.Sleep(time.Minute)
		for _, sides := range [][2][]*imdgotest.Node{{blue, green}, {green, blue}} {
			rows := cacheRows(t, sides[0]...)
			rows.change(sides[1][1])
			rows.wantFreshWithin(outsiderBound)
		}
	})
}

// The member that withholds its check-in stays a member and ready, and only GetOrLoad is affected.
func TestOutsiderOnlyCausesReloads(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
		_, members := c.displaceJob()
		time.Sleep(time.Minute)
		witness := nodeID(members[2])
		sessions := func(n *imdgotest.Node) *imdgo.Map[string, string] {
			return open[string, string](t, n.Cache, "sessions", imdgo.Authoritative(), imdgo.TTL(time.Hour))
		}
		bounded := func(n *imdgotest.Node) *imdgo.Map[string, string] {
			return open[string, string](t, n.Cache, "bounded", imdgo.MaxStaleness(5*time.Second), imdgo.TTL(time.Hour))
		}
		for _, n := range members {
			ok(t, sessions(n).Set(ctx, "ada", "v"))
			ok(t, bounded(n).Set(ctx, "ada", "v"))
		}
		l := c.countLoads(members[0])
		l.loads.Store(0)
		l.read(members[0], 5*time.Minute)
		l.want("in five minutes with an outsider", 200, 300)
		for _, n := range members {
			ok(t, manage.Of(n.Cache).Probes.CheckReady(ctx))
			ok(t, n.Cache.WaitReady(within(t, time.Second)))
			for _, m := range []*imdgo.Map[string, string]{sessions(n), bounded(n)} {
				if got, found := m.Get("ada"); got != "v" || !found {
					t.Errorf("%s: Get = %q, %v", n.Name, got, found)
				}
			}
			wantProblem(t, n, "config_mismatch", "runs outside the cluster")
		}
		wantFasterThan(t, 100*time.Millisecond, func() { ok(t, sessions(members[0]).Invalidate(ctx, "ada")) })
		if _, found := sessions(members[2]).Get("ada"); found || nodeID(members[2]) != witness {
			t.Error("the witness has missed a logout, or has rejoined")
		}
	})
}

// Each node restarts under its name: at its address, or at a new one that DNS returns at once, or after 30 s.
func TestRollingRestartHasNoOutsider(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, tc := range []struct {
		name     string
		offset   int
		dnsDelay time.Duration
	}{{"same address", 0, 0}, {"new address", 3, 0}, {"cached DNS", 3, 30 * time.Second}} {
		t.Run(tc.name, func(t *testing.T) {
			forEachSetup(t, "memory disk", func(t *testing.T, c *namedCluster) {
				at, seeds := []int{1, 2, 3}, []string{"a", "b", "c"}
				c.startAll(1, 2, 3)
				l := c.countLoads(c.Node(pod(1)))
				for i, seed := range seeds {
					reader := c.Node(pod(at[(i+1)%3]))
					c.Stop(pod(at[i]))
					at[i] += tc.offset
					n := c.Start(pod(at[i]), append(c.options(seed), imdgo.WithAdvertiseAddr(seed))...)
					l.read(reader, tc.dnsDelay)
					c.point(at...)
					ok(t, n.Cache.WaitReady(within(t, 10*time.Second)))
					l.read(reader, 4*time.Second)
				}
				l.read(c.Node(pod(at[0])), 2*time.Minute)
				l.want("during and after a rolling restart", 0, 0)
			})
		})
	}
}

func TestColdStartHasNoOutsider(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory disk", func(t *testing.T, c *namedCluster) {
		a := c.start("a", 1)
		job := c.Start(pod(4), c.options("job")...) // unlisted, so it waits for the cluster
		time.Sleep(time.Minute)
		c.start("b", 2)
		c.WaitReady()
		c.Stop(job.Name)
		l := c.countLoads(a)
		c.start("c", 3)
		l.read(a, 2*time.Minute)
		l.want("after a slow cold start", 0, 0)
	})
}
