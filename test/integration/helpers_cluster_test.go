package integration

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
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
