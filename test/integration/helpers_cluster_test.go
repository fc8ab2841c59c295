package integration

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// forEachSeed runs test with several random seeds, each in a synctest bubble. The seed determines the
// faults and their timing but not goroutine scheduling, so it does not always reproduce a failure.
func forEachSeed(t *testing.T, seeds int, test func(t *testing.T, random *rand.Rand)) {
	t.Parallel()
	switch {
	case testtier.IsSoak():
		seeds *= 10
	case !testtier.IsLong():
		seeds = 1
	case raceDetector:
		seeds = (seeds + 2) / 3 // any seed exposes data races, and each run is ten times slower
	}
	for seed := *firstSeed; seed < *firstSeed+uint64(seeds); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

var firstSeed = flag.Uint64("seed", 0, "the first `seed` of the tests with random faults")

// forEachStorage runs test in memory and with data directories.
func forEachStorage(t *testing.T, test func(t *testing.T, opts ...imdgotest.Option)) {
	t.Run("in memory", func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t) }) })
	t.Run("on disk", func(t *testing.T) {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) { test(t, imdgotest.WithDataDirs(dir)) })
	})
}

// durableCluster starts three nodes with data directories under dir.
func durableCluster(t *testing.T, dir string, opts ...imdgotest.Option) *imdgotest.Cluster {
	t.Helper()
	return imdgotest.NewCluster(t, 3, append([]imdgotest.Option{imdgotest.WithDataDirs(dir)}, opts...)...)
}

// newClient returns a client on the host "job". It is never closed, so a goroutine of its own would fail the bubble.
func newClient(t *testing.T, c *imdgotest.Cluster, opts ...imdgo.Option) *imdgo.Cache {
	t.Helper()
	defaults := []imdgo.Option{imdgo.WithClientMode(), imdgo.WithMembers(threeNodes...),
		imdgo.WithNetwork(c.Net().Node("job")), imdgo.WithLogger(slog.New(slog.DiscardHandler))}
	client, err := imdgo.New(append(defaults, opts...)...)
	ok(t, err)
	return client
}

// waitReady waits until the named nodes are ready.
func waitReady(c *imdgotest.Cluster, timeout time.Duration, names ...string) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, name := range names {
		if err := c.Node(name).Cache.WaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// wantNotReady checks that n is not ready after 10 s and that its error contains all substrings.
func wantNotReady(t *testing.T, n *imdgotest.Node, substrings ...string) {
	t.Helper()
	short, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	err := n.Cache.WaitReady(short)
	for _, w := range substrings {
		if err == nil || !strings.Contains(err.Error(), w) {
			t.Errorf("error of %s does not contain %q: %v", n.Name, w, err)
		}
	}
}

// wantOneCluster waits until all nodes are ready and checks that they follow the same leader.
func wantOneCluster(t *testing.T, c *imdgotest.Cluster) {
	t.Helper()
	c.WaitReady()
	if n := countClusters(t, c.Nodes()); n != 1 {
		t.Errorf("%d clusters", n)
	}
}

// slowLinks delays all packets, as between two data centers.
func slowLinks(c *imdgotest.Cluster, delay time.Duration) {
	nodes := c.Nodes()
	for i, a := range nodes {
		for _, b := range nodes[:i] {
			c.Net().Delay(a.Name, b.Name, delay)
		}
	}
	time.Sleep(2 * time.Second)
}

// isolateFollower isolates a follower and returns it once it has noticed.
func isolateFollower(s *fixture) *imdgotest.Node {
	n := s.Followers()[0]
	s.Isolate(n.Name)
	time.Sleep(time.Second)
	return n
}

// distantFollower delays a follower's links, so that its local reads are stale, and returns it.
func distantFollower(c *imdgotest.Cluster) *imdgotest.Node {
	far := c.Followers()[0]
	for _, n := range c.Nodes() {
		if n != far {
			c.Delay(n.Name, far.Name, 50*time.Millisecond)
		}
	}
	return far
}

// checkBudgets fails the test if a node exceeds its memory budget.
func checkBudgets(t *testing.T, c *imdgotest.Cluster) {
	t.Helper()
	for _, n := range c.Nodes() {
		if s := n.Cache.Stats(); s.UsedBytes > s.BudgetBytes {
			t.Errorf("%s uses %d bytes, want at most its budget of %d: %+v", n.Name, s.UsedBytes, s.BudgetBytes, s)
		}
	}
}

func pendingCount(n *imdgotest.Node) int { return n.Cache.Stats().PendingInvalidations }

// findMember returns the named member as viewer sees it.
func findMember(t *testing.T, viewer *imdgotest.Node, name string) (m monitor.Member, found bool) {
	t.Helper()
	for _, m := range viewer.Cache.Cluster().Members() {
		if strings.HasPrefix(m.Address, name+":") {
			return m, true
		}
	}
	return m, false
}

// countRole returns the number of members with the given role in n's view.
func countRole(n *imdgotest.Node, role monitor.Role) (members int) {
	for _, m := range n.Cache.Cluster().Members() {
		if m.Role == role {
			members++
		}
	}
	return members
}

func countVoters(n *imdgotest.Node) int {
	return countRole(n, monitor.RoleLeader) + countRole(n, monitor.RoleFollower)
}

// maxStatsAge is how stale the statistics of other nodes can be.
const maxStatsAge = 2100 * time.Millisecond

// counterSum sums a per-map counter over all nodes, for one value of its last label.
func counterSum(s *fixture, metric, label string) (sum float64) {
	for _, n := range s.Nodes() {
		for _, m := range n.Cache.Cluster().Metrics() {
			for _, sample := range m.Samples {
				if strings.HasSuffix(m.Name, metric) && sample.Labels[0].Value == s.name &&
					sample.Labels[1].Value == label {
					sum += sample.Value
				}
			}
		}
	}
	return sum
}

// eventsOf returns the recorded events that follow the given sequence number.
func eventsOf(c *imdgo.Cache, after uint64) []monitor.Event {
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	return slices.Collect(c.Cluster().Events(canceled, after))
}

// problemsNamed returns the problems of c that match one of the given names.
func problemsNamed(c *imdgo.Cache, names ...string) []monitor.Problem {
	return slices.DeleteFunc(c.Cluster().Problems(), func(p monitor.Problem) bool {
		return !slices.Contains(names, p.Name)
	})
}

// wantProblem waits until n reports the named problem with a text that contains substring.
func wantProblem(t *testing.T, n *imdgotest.Node, name, substring string) {
	t.Helper()
	eventually(t, n.Name+" reports "+name+" containing "+substring, func() bool {
		return slices.ContainsFunc(n.Cache.Cluster().Problems(), func(p monitor.Problem) bool {
			return p.Name == name && strings.Contains(p.Text, substring)
		})
	})
}

// wantResolved waits for d and checks that no running node reports any of the named problems.
func wantResolved(t *testing.T, c *imdgotest.Cluster, d time.Duration, names ...string) {
	t.Helper()
	time.Sleep(d)
	for _, n := range c.Nodes() {
		if found := problemsNamed(n.Cache, names...); len(found) > 0 {
			t.Errorf("after %v, %s still reports %+v", d, n.Name, found)
		}
	}
}

func nodeAddr(c *imdgo.Cache) string {
	addr, _, _ := strings.Cut(c.Stats().NodeID, "/")
	return addr
}

// slowCluster starts a cluster with link delays of up to 10 ms. Without delays, all steps of a write would
// happen at the same instant in a bubble, and no fault could occur between them.
func slowCluster(t *testing.T, size int, random *rand.Rand, opts ...imdgotest.Option) *imdgotest.Cluster {
	c := imdgotest.NewCluster(t, size, opts...)
	delayLinks(c, 10*time.Millisecond, random)
	return c
}

// delayLinks gives each link a random delay of up to maxDelay.
func delayLinks(c *imdgotest.Cluster, maxDelay time.Duration, random *rand.Rand) {
	nodes := c.Nodes()
	for i, a := range nodes {
		for _, b := range nodes[:i] {
			c.Delay(a.Name, b.Name, time.Duration(random.Int64N(int64(maxDelay))))
		}
	}
}

// farDelay is the one-way delay between the leader and the reader of a farCluster.
const farDelay = 20 * time.Millisecond

// A farCluster has a reader that is far from the leader, so that no commit waits for it.
type farCluster struct {
	*imdgotest.Cluster
	t                      *testing.T
	leader, writer, reader string
}

func runFar(t *testing.T, name string, nodes int, test func(*testing.T, *farCluster), opts ...imdgotest.Option) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			c := &farCluster{Cluster: imdgotest.NewCluster(t, nodes, opts...), t: t}
			c.leader = c.Leader().Name
			c.writer = c.Followers()[0].Name
			c.reader = c.Followers()[1].Name
			ok(t, c.on(c.writer).Set(ctx, "first", 0))
			time.Sleep(2 * time.Second)
			c.Delay(c.leader, c.reader, farDelay)
			test(t, c)
			c.Heal()
		})
	})
}

// on opens a map in which each entry has its key as a tag.
func (c *farCluster) on(node string, opts ...imdgo.MapOption) *imdgo.Map[string, int] {
	tags := imdgo.TagsFunc(func(key string, _ int) []string { return []string{key} })
	return open[string, int](c.t, c.Node(node).Cache, "m", append(opts, tags)...)
}

// invalidations returns the three ways to invalidate the key "k" on a node.
func (c *farCluster) invalidations(node string) map[string]func() error {
	m := c.on(node)
	return map[string]func() error{
		"Invalidate":     func() error { return m.Invalidate(ctx, "k") },
		"InvalidateAll":  func() error { return m.InvalidateAll(ctx) },
		"InvalidateTags": func() error { return c.Node(node).Cache.InvalidateTags(ctx, "k") },
	}
}

// invalidate returns how long an invalidation takes on a node.
func (c *farCluster) invalidate(node string) time.Duration {
	c.t.Helper()
	start := time.Now()
	ok(c.t, c.on(node).Invalidate(ctx, "k"))
	return time.Since(start)
}

// wantReaderAwaited checks that the writer's next write waits for the reader.
func (c *farCluster) wantReaderAwaited() {
	c.t.Helper()
	sum, err := c.on(c.writer, imdgo.WaitForAll()).Increment(ctx, "count", 1)
	ok(c.t, err)
	wantResults(c.t, result(c.on(c.reader).Get("count")), result(sum, true))
}

// awaitReadable waits for the reader. Unlike WaitReady, it does nothing to make the reader catch up.
func (c *farCluster) awaitReadable() {
	c.t.Helper()
	eventually(c.t, "the reader is readable", func() bool { return c.Node(c.reader).Cache.Readable() == nil })
}

// removeReader cuts the reader off until it has been removed, and returns when it has taken a new ID.
func (c *farCluster) removeReader() {
	c.t.Helper()
	reader := c.Node(c.reader).Cache
	id := reader.Stats().NodeID
	c.Isolate(c.reader)
	time.Sleep(5 * time.Second)
	ok(c.t, c.Node(c.leader).Cache.Cluster().Remove(ctx, id))
	time.Sleep(15 * time.Second) // a node that still receives its removal keeps its ID
	c.Heal()
	eventually(c.t, "the reader has a new ID", func() bool { return reader.Stats().NodeID != id })
}

// checkReadsDuring increments a counter with WaitForAll while event runs. After each write, the reader must not return
// an older value, and must return one if it is readable.
func (c *farCluster) checkReadsDuring(event func()) {
	writer, reader := c.on(c.writer, imdgo.WaitForAll()), c.on(c.reader)
	cache := c.Node(c.reader).Cache
	noRow := func(context.Context, string) (int, error) { return 0, imdgo.ErrNotFound }
	var failed sync.Once
	stop := callAtRate(100, func() error {
		want, err := writer.Increment(ctx, "count", 1)
		if err != nil {
			return err
		}
		wasReadable := cache.Readable() == nil
		check := func(method string, got int, found bool) {
			if got < want && (found || (wasReadable && cache.Readable() == nil)) {
				failed.Do(func() { c.t.Errorf("%s = %d, %t after write %d had returned", method, got, found, want) })
			}
		}
		got, found := reader.Get("count")
		check("Get", got, found)
		got, found = maps.Collect(reader.All())["count"]
		check("All", got, found)
		for e, err := range reader.Snapshot(ctx) {
			if err == nil && e.Key == "count" {
				check("Snapshot", e.Value, true)
			}
		}
		e, err := reader.GetEntry(ctx, "count")
		check("GetEntry", e.Value, err == nil)
		got, err = reader.GetOrLoad(ctx, "count", noRow)
		check("GetOrLoad", got, err == nil)
		return nil
	})
	event()
	time.Sleep(10 * farDelay)
	stop()
}

// countClusters waits until the nodes are ready and returns how many distinct clusters they belong to.
func countClusters(t *testing.T, nodes []*imdgotest.Node) int {
	t.Helper()
	found := make(map[string]bool)
	for _, n := range nodes {
		ok(t, n.Cache.WaitReady(ctx))
		found[n.Cache.Stats().Leader] = true
	}
	return len(found)
}

func nodeID(n *imdgotest.Node) string { return n.Cache.Stats().NodeID }

// writableClusters returns the names of the nodes that accept writes, grouped by cluster. Two nodes are in
// the same cluster if one sees the other's write.
func writableClusters(t *testing.T, c *imdgotest.Cluster) (all [][]string) {
	t.Helper()
	nonce := time.Now().UnixNano()
	for _, n := range c.Nodes() {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		m := open[string, string](t, n.Cache, "writers")
		err := m.Set(ctx, fmt.Sprint(n.Name, nonce), "")
		cancel()
		if err != nil {
			continue
		}
		sees := func(names []string) bool { _, found := m.Get(fmt.Sprint(names[0], nonce)); return found }
		if i := slices.IndexFunc(all, sees); i >= 0 {
			all[i] = append(all[i], n.Name)
		} else {
			all = append(all, []string{n.Name})
		}
	}
	return all
}

// wantOneWritableCluster checks that exactly one cluster accepts writes.
func wantOneWritableCluster(t *testing.T, c *imdgotest.Cluster) {
	t.Helper()
	if all := writableClusters(t, c); len(all) != 1 {
		t.Errorf("%d clusters accept writes: %v", len(all), all)
	}
}
