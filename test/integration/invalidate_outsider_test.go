package integration

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// In this file, a process runs outside its cluster, so its invalidations do not arrive.

// The bounds on staleness.
const (
	outsiderBound      = time.Minute      // once the members know of the outsider
	earlyOutsiderBound = 81 * time.Second // from its start, with a second until its first contact
)

// A outsiderMap is the part that all kinds of map share.
type outsiderMap interface {
	GetOrLoad(ctx context.Context, key string, load func(context.Context, string) (string, error),
		opts ...imdgo.WriteOption) (string, error)
	Invalidate(context.Context, ...string) error
	InvalidateAll(context.Context) error
}

var rowKeys = manyKeys("row", 10)

// openOutsiderRows opens a map for each kind of invalidation, and of map.
func openOutsiderRows(t *testing.T, n *imdgotest.Node) map[string]outsiderMap {
	ttl := imdgo.TTL(time.Hour)
	tags := imdgo.TagsFunc(func(_, _ string) []string { return []string{"rows"} })
	local, err := imdgo.OpenInvalidationMap[string, string](n.Cache, "local", ttl)
	ok(t, err)
	return map[string]outsiderMap{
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
	members []map[string]outsiderMap
	row     string
	changed time.Time
}

func cacheRows(t *testing.T, members ...*imdgotest.Node) *rowTable {
	r := &rowTable{t: t, row: "old"}
	for _, n := range members {
		r.members = append(r.members, openOutsiderRows(t, n))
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
	r.row += "'"
	r.changed = time.Now()
	m := openOutsiderRows(r.t, n)
	noWait := canceledContext()
	ok(r.t, m["all"].InvalidateAll(noWait))
	ok(r.t, n.Cache.InvalidateTags(noWait, "rows"))
	for _, kind := range []string{"keys", "local", "partitioned"} {
		ok(r.t, m[kind].Invalidate(noWait, rowKeys...))
	}
}

// wantFreshWithin reads all rows every few seconds, and checks that none is old once bound has passed since the change.
func (r *rowTable) wantFreshWithin(bound time.Duration) {
	r.t.Helper()
	deadline := r.changed.Add(bound)
	for time.Now().Before(deadline) {
		r.staleKinds()
		time.Sleep(min(10*time.Second, time.Until(deadline)))
	}
	if kinds := r.staleKinds(); len(kinds) > 0 {
		r.t.Errorf("after %v, old rows are still served by %v", bound, slices.Compact(kinds))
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

// outsiderEvents returns the events with the given name that n knows of, from any member.
func outsiderEvents(n *imdgotest.Node, name string) []monitor.Event {
	return slices.DeleteFunc(eventsOf(n.Cache, 0), func(e monitor.Event) bool { return e.Name != name })
}

func TestOutsiderWithTakenName(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory disk", func(t *testing.T, c *namedCluster) {
		job, members := c.displaceJob()
		time.Sleep(30 * time.Second)
		wantNotReady(t, job, "resolves to another process")
		rows := cacheRows(t, members...)
		rows.change(job)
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

// The outsider exits before any member has stopped checking in.
func TestOutsiderInvalidatesAndExits(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, exit := range map[string]func(*namedCluster, *imdgotest.Node){
		"Close": func(c *namedCluster, n *imdgotest.Node) { wantErrText(c.t, n.Cache.Close(), "are lost") },
		"crash": func(*namedCluster, *imdgotest.Node) { time.Sleep(19 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
				c.startAll(1, 2, 3)
				rows := cacheRows(t, c.Nodes()...)
				time.Sleep(time.Minute) // a new entry is reloaded later than an old one
				outsider := c.startOutsider(4, imdgo.WithAdvertiseAddr("nowhere"))
				rows.change(outsider)
				exit(c, outsider)
				c.Kill(outsider.Name)
				rows.wantFreshWithin(earlyOutsiderBound)
				time.Sleep(10 * time.Second)
				reader := c.Node(pod(1))
				l := c.countLoads(reader)
				l.read(reader, 2*time.Minute)
				l.want("after the outsider has gone", 0, 0)
			})
		})
	}
}

// A gap discards the running loads. If each crash left one, a load that outlasts the loop would never be stored.
func TestOutsiderInCrashLoopDiscardsNoLoad(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
		c.startAll(1, 2, 3)
		a := c.Node(pod(1))
		m := open[string, string](t, a.Cache, "reports", imdgo.TTL(time.Hour))
		other := open[string, string](t, c.Node(pod(2)).Cache, "reports", imdgo.TTL(time.Hour))
		runAndCrash := func(context.Context, string) (string, error) {
			outsider := c.startOutsider(4, imdgo.WithAdvertiseAddr("nowhere"))
			time.Sleep(8 * time.Second)
			c.Kill(outsider.Name)
			time.Sleep(20 * time.Second)
			return "report", nil
		}
		for _, key := range manyKeys("report", 6) {
			_, err := m.GetOrLoad(within(t, time.Minute), key, runAndCrash)
			ok(t, err)
			time.Sleep(time.Second)
			if _, found := other.Get(key); !found {
				t.Errorf("the load of %s was discarded", key)
			}
		}
		if gaps := outsiderEvents(a, "invalidation_gap"); len(gaps) > 0 {
			t.Errorf("the crash loop has left the gaps %v, want none before it ends", gaps)
		}
		time.Sleep(time.Minute)
		if len(outsiderEvents(a, "invalidation_gap")) == 0 {
			t.Error("the end of the crash loop has left no gap")
		}
		wantResolved(t, c.Cluster, 0, "outside_cluster")
	})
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
		wantFasterThan(t, 2*time.Second, func() { ok(t, members[2].Cache.Close()) })
		rows.wantFreshWithin(outsiderBound)
	})
}

// Only c knows of the job, so the others see nothing but its missing check-ins.
func TestOutsiderIsBlamedInsteadOfItsWitness(t *testing.T) {
	t.Parallel()
	forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
		_, members := c.displaceJob()
		witness := members[2]
		time.Sleep(time.Minute)
		for _, n := range members {
			wantProblem(t, n, "outside_cluster", "calls itself c:6701")
			if got := outsiderEvents(n, "outside_cluster"); len(got) != 1 {
				t.Errorf("%s knows of the events %v, want one about the outsider", n.Name, got)
			}
			if got := outsiderEvents(n, "check_in_overdue"); len(got) > 0 {
				t.Errorf("%s blames a healthy member: %v", n.Name, got)
			}
		}
		c.Isolate(witness.Name)
		time.Sleep(8 * time.Second)
		if len(outsiderEvents(members[0], "check_in_overdue")) == 0 {
			t.Error("the outsider hides that the witness is unreachable")
		}
		c.Heal()
	})
}

// The old side of a switch has data directories, so it stays a cluster. Neither side gets the other's invalidations.
func TestOutsidersOfSwitch(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "disk", func(t *testing.T, c *namedCluster) {
		c.startAll(1, 2, 3)
		blue := c.Nodes()
		green := c.startGreen()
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
		}
		wantFasterThan(t, 100*time.Millisecond, func() { ok(t, sessions(members[0]).Invalidate(ctx, "ada")) })
		if _, found := sessions(members[2]).Get("ada"); found || nodeID(members[2]) != witness {
			t.Error("the witness has missed a logout, or has rejoined")
		}
	})
}

// Each node restarts under its name, at a new address that DNS returns only after 30 s.
func TestRollingRestartHasNoOutsider(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory disk", func(t *testing.T, c *namedCluster) {
		at := []int{1, 2, 3}
		c.startAll(1, 2, 3)
		l := c.countLoads(c.Node(pod(1)))
		for i, seed := range []string{"a", "b", "c"} {
			reader := c.Node(pod(at[(i+1)%3]))
			c.Stop(pod(at[i]))
			at[i] += 3
			n := c.Start(pod(at[i]), append(c.options(seed), imdgo.WithAdvertiseAddr(seed))...)
			l.read(reader, 30*time.Second)
			c.point(at...)
			ok(t, n.Cache.WaitReady(within(t, 10*time.Second)))
			l.read(reader, 4*time.Second)
		}
		l.read(c.Node(pod(at[0])), 2*time.Minute)
		l.want("during and after a rolling restart", 0, 0)
	})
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
