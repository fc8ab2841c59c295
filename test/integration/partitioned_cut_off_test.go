package integration

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// holdersOfAPartition returns the two nodes that hold some partition.
func holdersOfAPartition(c *imdgotest.Cluster) (names []string) {
	for _, id := range c.Leader().Cache.Cluster().Partitions()[0].Replicas {
		name, _, _ := strings.Cut(id, ":")
		names = append(names, name)
	}
	return names
}

func TestAuthoritativePartitionAwaitsItsReplicas(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		fault    func(t *testing.T, c *imdgotest.Cluster, holders []string)
		wait     time.Duration // until all partitions must work
		mayEmpty bool
	}{
		"cut off": {func(t *testing.T, c *imdgotest.Cluster, holders []string) {
			c.Partition(holders)
			time.Sleep(30 * time.Second)
			for _, n := range c.Nodes() {
				w := httptest.NewRecorder()
				admin.Handler(n.Cache).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/readyz/writes", nil))
				if isCutOff := slices.Contains(holders, n.Name); (w.Code == http.StatusOK) == isCutOff {
					t.Errorf("%s is cut off: %t, but its probe returns %d", n.Name, isCutOff, w.Code)
				}
			}
			c.Heal()
		}, 20 * time.Second, false},
		"crashed": {func(_ *testing.T, c *imdgotest.Cluster, holders []string) {
			c.Kill(holders[0])
			c.Kill(holders[1])
		}, 3 * time.Second, true},
		"gone for good": {func(_ *testing.T, c *imdgotest.Cluster, holders []string) {
			c.Partition(holders)
		}, 70 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 5, imdgotest.WithCacheOptions(imdgo.WithDeadMemberTimeout(0)))
				values := valuesFor(manyKeys("k", 200), 1)
				ok(t, openPartitioned[int](t, c.Leader().Cache, "m", imdgo.Authoritative()).SetMany(ctx, values))
				c.WaitReady()
				time.Sleep(maxStatsAge)
				test.fault(t, c, holdersOfAPartition(c))
				time.Sleep(test.wait)
				m := openPartitioned[int](t, c.Leader().Cache, "m", imdgo.Authoritative())
				if !test.mayEmpty {
					wantResults(t, result(m.Len(ctx)), "200 <nil>")
				}
				ok(t, m.SetMany(ctxWithin(time.Second), values))
			})
		})
	}
}
