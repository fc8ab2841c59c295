package integration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/status/history"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

func mapInfoOn(t *testing.T, n *imdgotest.Node, name string) monitor.Map {
	t.Helper()
	all := n.Cache.Cluster().Maps()
	i := slices.IndexFunc(all, func(m monitor.Map) bool { return m.Name == name })
	if i < 0 {
		t.Fatalf("%s does not list map %q: %+v", n.Name, name, all)
	}
	return all[i]
}

func TestEveryNodeReportsClusterWideMapStats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		for i, n := range c.Nodes() {
			sessions := open[string, string](t, n.Cache, "sessions", imdgo.TTL(time.Hour),
				imdgo.MaxEntries(500), imdgo.LRU)
			catalog, err := imdgo.OpenPartitionedMap[int, int](n.Cache, "catalog", imdgo.MaxBytes(1<<20))
			ok(t, err)
			for j := range 10 {
				ok(t, sessions.Set(ctx, fmt.Sprint(i, j), "x"))
				ok(t, catalog.Set(ctx, 100*i+j, 1))
				sessions.Get(fmt.Sprint(i, j))
				sessions.Get("none")
			}
		}
		check := func() {
			t.Helper()
			for _, n := range c.Nodes() {
				m := mapInfoOn(t, n, "sessions")
				if m.Keys != "string" || m.Values != "raw" || m.Partitioned || m.Entries != 30 ||
					m.Bytes < 30*100 || m.TTL != time.Hour || m.MaxEntries != 500 || m.Policy != "LRU" ||
					m.Hits != 30 || m.Misses != 30 {
					t.Errorf("%s: %+v", n.Name, m)
				}
				if m := mapInfoOn(t, n, "catalog"); m.Keys != "int" || m.Values != "msgpack" ||
					!m.Partitioned || m.Entries != 30 || m.Bytes < 30*100 || m.MaxBytes != 1<<20 {
					t.Errorf("%s: %+v", n.Name, m)
				}
			}
		}
		time.Sleep(maxStatsAge)
		check()
		ok(t, c.Node("n1").Cache.Cluster().TransferLeadership(ctx, ""))
		for range 10 { // the statistics must not drop during the leader change
			time.Sleep(300 * time.Millisecond)
			check()
		}
	})
}

func TestNewOptionsChangeMapsOnAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n1, n2 := c.Node("n1"), c.Node("n2")
		sessions := open[string, string](t, n1.Cache, "sessions", imdgo.TTL(time.Hour), imdgo.MaxEntries(5))
		catalog := openPartitioned[string](t, n1.Cache, "catalog", imdgo.TTL(time.Hour))
		for i := range 100 {
			ok(t, sessions.Set(ctx, fmt.Sprint(i), "x"))
			ok(t, catalog.Set(ctx, fmt.Sprint(i), "x"))
		}
		settle()
		sessions = open[string, string](t, n2.Cache, "sessions", imdgo.MaxEntries(math.MaxInt), imdgo.TTL(0))
		catalog = openPartitioned[string](t, n2.Cache, "catalog", imdgo.TTL(time.Minute), imdgo.MaxEntries(32))
		for i := range 100 {
			ok(t, sessions.Set(ctx, fmt.Sprint(i), "x"))
			ok(t, catalog.Set(ctx, fmt.Sprint(i), "x"))
		}
		time.Sleep(maxStatsAge)
		if m := mapInfoOn(t, c.Node("n3"), "sessions"); m.Entries != 100 || m.MaxEntries != 0 || m.TTL != 0 ||
			m.Evictions == 0 {
			t.Errorf("%+v", m)
		}
		if m := mapInfoOn(t, c.Node("n3"), "catalog"); m.Entries > 32 || m.MaxEntries != 32 || m.TTL != time.Minute {
			t.Errorf("%+v", m)
		}
		if ttl, found := sessions.TTL("99"); ttl != 0 || !found {
			t.Errorf("entry written after the change has TTL %v, want 0", ttl)
		}
		_, err := imdgo.OpenPartitionedMap[string, string](n2.Cache, "catalog", imdgo.MaxEntries(3))
		wantErr(t, err, imdgo.ErrInvalid)
	})
}

// Every node reports MaxIdle and no TTL for the map, even if it has not opened it.
func TestMaxIdleIsNotShownAsTTL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n1 := c.Node("n1").Cache
		ok(t, open[string, int](t, n1, "replicated", imdgo.MaxIdle(time.Hour)).Set(ctx, "k", 1))
		ok(t, openPartitioned[int](t, n1, "partitioned", imdgo.MaxIdle(time.Hour)).Set(ctx, "k", 1))
		time.Sleep(maxStatsAge)
		for _, n := range c.Nodes() {
			for _, name := range []string{"replicated", "partitioned"} {
				if m := mapInfoOn(t, n, name); m.TTL != 0 || m.MaxIdle != time.Hour {
					t.Errorf("%s reports %+v", n.Name, m)
				}
			}
		}
	})
}

// An operator asks a live node what happened to a dead one.
func TestEventsOutliveTheirNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader := c.Leader()
		id := leader.Cache.Stats().NodeID
		time.Sleep(maxStatsAge)
		c.Kill(leader.Name)
		c.Leader()
		time.Sleep(2 * maxStatsAge)
		for _, n := range c.Nodes() {
			events := eventsOf(n.Cache, 0)
			i := slices.IndexFunc(events, func(e monitor.Event) bool {
				return e.Name == "leader_elected" && e.NodeID == id
			})
			if i < 0 || events[i].Details["term"] == "" || events[i].Level != slog.LevelInfo || events[i].Text == "" {
				t.Errorf("%s has only the events %+v", n.Name, events)
			}
			for _, name := range []string{"leader_elected", "leader_lost"} {
				if !slices.ContainsFunc(events,
					func(e monitor.Event) bool { return e.Name == name && e.NodeID != id }) {
					t.Errorf("%s has no event for the leader's death: %+v", n.Name, events)
				}
			}
		}
	})
}

// A consumer that records the sequence number of each event can stop at any time and resume later.
func TestEventsHaveSequenceNumbers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSingleNode(t)
		add := func(name string) { manage.Of(c).AddEvent(slog.LevelInfo, name, "text", nil) }
		add("first")
		add("second")
		all := eventsOf(c, 0)
		for i, e := range all {
			if rest := eventsOf(c, e.Seq); e.Seq != uint64(i+1) || len(rest) != len(all)-i-1 {
				t.Errorf("event %d has Seq %d and is followed by %d events", i+1, e.Seq, len(rest))
			}
		}
		last := all[len(all)-1].Seq
		for seq, want := range map[uint64]int{last: 0, last + 100: 0, math.MaxUint64: 0} {
			if got := eventsOf(c, seq); len(got) != want {
				t.Errorf("events after Seq %d of %d: %+v", seq, last, got)
			}
		}
	})
}

func TestEventsStreamUntilCancelOrClose(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(c *imdgo.Cache, cancel func()) error{
		"context": func(_ *imdgo.Cache, cancel func()) error { cancel(); return nil },
		"close":   func(c *imdgo.Cache, _ func()) error { return c.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newSingleNode(t)
				following, cancel := context.WithCancel(ctx)
				defer cancel()
				names, done := make(chan string, 100), make(chan struct{})
				go func() {
					defer close(done)
					for e := range c.Cluster().Events(following, 0) {
						names <- e.Name
					}
				}()
				for _, want := range []string{"first", "second"} {
					synctest.Wait() // until the iterator blocks
					manage.Of(c).AddEvent(slog.LevelInfo, want, "text", nil)
					for got := range names {
						if got == want {
							break
						}
					}
				}
				ok(t, stop(c, cancel))
				<-done
			})
		})
	}
}

func TestHistoryShowsADeadLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		start, dead := c.Clock().Node("n1").Now(), c.Leader()
		id := dead.Cache.Stats().NodeID
		write := func(n *imdgotest.Node, seconds int) {
			for i := range 10 * seconds {
				ok(t, n.Cache.Set(fmt.Sprint(i), i))
				n.Cache.Get(fmt.Sprint(i))
				time.Sleep(100 * time.Millisecond)
			}
		}
		write(c.Followers()[0], 10)
		c.Kill(dead.Name)
		write(c.Leader(), 10)
		for _, n := range c.Nodes() {
			series := make(map[string][]history.Point)
			for _, s := range manage.Of(n.Cache).History(start, start.Add(time.Hour), time.Second) {
				series[s.Stat+" "+s.Scope] = s.Points
			}
			const checkIns = 3 // one per node, which can fall into the same second
			for name, limit := range map[string]float64{"hits ": 12, "writes ": 12 + checkIns} {
				if p := series[name]; len(p) < 18 || p[5].Mean < 8 || p[5].Mean > limit || p[len(p)-3].Mean < 8 {
					t.Errorf("%s: series %s = %+v", n.Name, name, p)
				}
			}
			if p := series["is_leader "+id]; len(p) < 8 || len(p) > 13 || p[5].Mean != 1 {
				t.Errorf("%s: is_leader of the dead node = %+v", n.Name, p)
			}
		}
	})
}

func TestHistoryShowsLoadsAndInvalidations(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		client := newClient(t, c)
		ok(t, mapOn[string](t, c, "n1", "replicated").Set(ctx, "k", "v"))
		ok(t, openPartitioned[string](t, c.Node("n1").Cache, "partitioned").Set(ctx, "k", "v"))
		loading := mapOn[string](t, c, "n2", "rows")
		member := mapOn[string](t, c, "n3", "rows")
		job := open[string, string](t, client, "rows")
		query := func(context.Context, string) (string, error) {
			time.Sleep(20 * time.Millisecond)
			return "row", nil
		}
		start := c.Clock().Node("n1").Now()
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for i := range 150 { // each makes one load and eight invalidations
			<-tick.C
			_, err := loading.GetOrLoad(ctx, fmt.Sprint(i), query)
			ok(t, err)
			ok(t, member.Invalidate(ctx, "a", "b"))
			ok(t, member.InvalidateAll(ctx))
			ok(t, c.Node("n3").Cache.InvalidateTags(ctx, "x", "y"))
			ok(t, job.Invalidate(ctx, "a"))
			ok(t, job.InvalidateAll(ctx))
			ok(t, client.InvalidateTags(ctx, "x"))
		}
		means := make(map[string]float64)
		for _, s := range manage.Of(c.Node("n1").Cache).History(start.Add(4*time.Second), start.Add(time.Hour), 0) {
			for _, p := range s.Points {
				means[s.Stat] += p.Mean / float64(len(s.Points))
			}
		}
		for name, limits := range map[string][2]float64{
			"loads":            {9.5, 10.5},
			"invalidations":    {78, 82},
			"load_p50_seconds": {0.010, 0.025},
			"load_p99_seconds": {0.020, 0.025},
			"entries":          {1.9, 3.1}, // the loaded row may be among them
		} {
			if got := means[name]; got < limits[0] || got > limits[1] {
				t.Errorf("the mean of %s is %v, want it within %v", name, got, limits)
			}
		}
	})
}

func problemNames(c *imdgo.Cache) string {
	var names []string
	for _, p := range c.Cluster().Problems() {
		names = append(names, p.Name)
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), " ")
}

// wantProblems waits until n reports exactly the named problems.
func wantProblems(t *testing.T, n *imdgotest.Node, want string) {
	t.Helper()
	imdgotest.Eventually(t, 30*time.Second, func() error {
		if got := problemNames(n.Cache); got != want {
			return fmt.Errorf("%s reports %+v, want %q", n.Name, n.Cache.Cluster().Problems(), want)
		}
		return nil
	})
}

func TestProblemsReflectFaults(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		time.Sleep(maxStatsAge)
		for _, n := range c.Nodes() {
			wantProblems(t, n, "")
		}
		n1 := c.Node("n1")
		c.Skew("n3", time.Minute)
		wantProblems(t, n1, "clock_skew")
		c.Skew("n3", 0)
		wantProblems(t, n1, "")
		c.Isolate("n3")
		wantProblems(t, n1, "member_unreachable quorum_at_risk")
		c.Isolate("n2")
		wantProblems(t, n1, "member_unreachable quorum_lost")
		if p := n1.Cache.Cluster().Problems()[0]; p.Name != "quorum_lost" || !p.Severe {
			t.Errorf("the first problem is %+v", p)
		}
		c.Heal()
		wantProblems(t, n1, "")
	})
}

func TestMembersReportStopBlockers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		stopBlockers := func() (all string) {
			for _, m := range c.Node("n1").Cache.Cluster().Members() {
				all += m.StopBlocker
			}
			return all
		}
		eventually(t, "every node may stop", func() bool { return stopBlockers() == "" })
		c.Isolate("n3")
		eventually(t, "no other node may stop", func() bool {
			return strings.Count(stopBlockers(), "writes would fail, because 1 of 3 voters") == 2
		})
	})
	only := newSingleNode(t)
	if m := only.Cluster().Members(); len(m) != 1 || m[0].StopBlocker != "it is the only member" {
		t.Errorf("%+v", m)
	}
}

func TestWaitReadyNamesTheState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
		n1 := c.Start("n1").Cache
		wantState := func(state string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			if err := n1.WaitReady(ctx); err == nil || strings.Count(err.Error(), "(state: "+state) != 1 {
				t.Errorf("WaitReady = %v, want an error that names the state %s once", err, state)
			}
		}
		wantState("discovering")
		if err := n1.Readable(); err == nil || !strings.Contains(err.Error(), "state: discovering") {
			t.Errorf("Readable = %v, want an error that names the state", err)
		}
		c.Start("n2")
		c.Start("n3")
		c.WaitReady()
		c.Isolate("n1")
		wantState("leaderless")
		c.Heal()
	})
}

var metricName = regexp.MustCompile(`^imdgo_[a-z_]+$`)

func TestMetricsCountEverything(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		follower := c.Followers()[0]
		barriers := 0.0 // issued by WaitReady, which retries if the node joined late
		for _, metric := range follower.Cache.Cluster().Metrics() {
			for _, s := range metric.Samples {
				if metric.Name == "imdgo_read_barriers_total" && s.Labels[0].Value == "ok" {
					barriers = s.Value
				}
			}
		}
		m := open[string, string](t, follower.Cache, "m", imdgo.MaxEntries(3))
		for i := range 10 {
			ok(t, m.Set(ctx, fmt.Sprint(i), "x", imdgo.TTL(time.Second)))
		}
		m.Get("none")
		_, err := m.GetEntry(ctx, "9", imdgo.Linearizable)
		ok(t, err)
		_, err = m.GetOrLoad(ctx, "loaded", func(_ context.Context, key string) (string, error) {
			return "", errors.New("no source")
		})
		if err == nil {
			t.Error("GetOrLoad succeeded, want the load's error")
		}
		time.Sleep(3 * time.Second)
		values := make(map[string]float64)
		for _, metric := range follower.Cache.Cluster().Metrics() {
			if !metricName.MatchString(metric.Name) || metric.Help == "" || values["type "+metric.Name] != 0 {
				t.Errorf("metric %q: %q", metric.Name, metric.Help)
			}
			values["type "+metric.Name] = 1
			if (metric.Type == monitor.Counter) != strings.HasSuffix(metric.Name, "_total") {
				t.Errorf("%s is a %v", metric.Name, metric.Type)
			}
			for _, s := range metric.Samples {
				name := metric.Name
				for _, l := range s.Labels {
					name += " " + l.Value
				}
				if _, twice := values[name]; twice {
					t.Errorf("%s has two samples", name)
				}
				values[name] = s.Value
				if metric.Type == monitor.Histogram {
					values[name] = float64(s.Buckets[len(s.Buckets)-1].Count)
				}
			}
		}
		for name, want := range map[string]float64{
			"imdgo_writes_total m set": 10, "imdgo_reads_total m hit": 1, "imdgo_reads_total m miss": 2,
			"imdgo_read_barriers_total ok":          barriers + 1,
			"imdgo_write_duration_seconds follower": 13, // with a check-in, and registering the map and the release
			"imdgo_write_duration_seconds leader":   0,
			"imdgo_evictions_total m map_limit":     7, "imdgo_expirations_total m": 3,
			"imdgo_expiry_lag_seconds": 3, "imdgo_loads_total m error": 1, "imdgo_load_duration_seconds m": 1,
			"imdgo_members voter": 3, "imdgo_unreachable_members": 0,
			"imdgo_has_leader": 1, "imdgo_readable": 1, "imdgo_role follower": 1, "imdgo_role leader": 0,
			"imdgo_leader_changes_total": 1, "imdgo_map_entries m": 0, "imdgo_problems split_brain severe": 0,
		} {
			if got, found := values[name]; got != want || !found {
				t.Errorf("%s = %v (found: %v), want %v", name, got, found, want)
			}
		}
	})
}

func TestVerifyComparesAllReplicasDuringWrites(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := openPartitioned[string](t, c.Node("n1").Cache, "m")
		stop := make(chan struct{})
		var writing sync.WaitGroup
		writing.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				case <-time.After(time.Millisecond):
				}
				if err := errors.Join(m.Set(ctx, fmt.Sprint(i), "x"),
					c.Node("n2").Cache.Set(fmt.Sprint(i), i, imdgo.TTL(time.Second))); err != nil {
					t.Error(err)
				}
			}
		})
		time.Sleep(2 * time.Second)
		for _, n := range c.Nodes() {
			replicas, err := n.Cache.Cluster().Verify(ctx)
			ok(t, err)
			if len(replicas) != 3+2*8 || replicas[0].Partition != -1 || replicas[0].Index == 0 {
				t.Errorf("%s compared %d replicas: %+v", n.Name, len(replicas), replicas[0])
			}
		}
		close(stop)
		writing.Wait()
	})
}

// A replica that starts from a snapshot has not applied the operation that hashes the others.
func TestVerifySucceedsWhilePartitionsMove(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, openPartitioned[string](t, c.Node("n1").Cache, "m").Set(ctx, "k", "v"))
		c.Stop("n3")
		time.Sleep(5 * time.Second) // the others take over its replicas
		cluster := c.Followers()[0].Cache.Cluster()
		verified := make(chan error)
		go func() {
			_, err := cluster.Verify(ctx)
			verified <- err
		}()
		synctest.Wait() // the replicas are hashed, and have yet to report
		c.Start("n3")
		ok(t, <-verified)
	})
}
