package integration

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
)

// A page is built from a cached price. The follower lags by a few milliseconds, because it is receiving an unrelated
// large write, or by more than a load waits for it.
func TestNestedLoadOnLaggingFollowerStoresNoStaleValue(t *testing.T) {
	t.Parallel()
	for name, lag := range map[string]func(c *imdgotest.Cluster, leader, follower string){
		"short lag": func(c *imdgotest.Cluster, leader, follower string) {
			c.Delay(leader, follower, time.Millisecond)
		},
		"long lag": func(c *imdgotest.Cluster, _, follower string) {
			c.Net().LimitBandwidth(follower, gigabit, 5<<20)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				leader, follower := c.Leader().Name, c.Followers()[0].Name
				var row atomic.Int64
				page := func(node string) string {
					prices := mapOn[int64](t, c, node, "prices")
					query := func(context.Context, string) (int64, error) { return row.Load(), nil }
					render := func(ctx context.Context, key string) (int64, error) {
						return prices.GetOrLoad(ctx, key, query)
					}
					return result(mapOn[int64](t, c, node, "pages").GetOrLoad(ctx, "tea", render))
				}
				wantResults(t, page(follower), "0 <nil>")
				ok(t, mapOn[int64](t, c, follower, "pages").Delete(ctx, "tea"))
				lag(c, leader, follower)
				time.Sleep(time.Second)

				bulk := make(map[string]string)
				for _, key := range manyKeys("", 3000) {
					bulk[key] = strings.Repeat("x", 1000)
				}
				ok(t, mapOn[string](t, c, leader, "bulk").SetMany(ctx, bulk))
				row.Store(1)
				canceled := ctxWithin(0) // so that the calls do not wait for the follower
				ok(t, mapOn[int64](t, c, leader, "prices").Invalidate(canceled, "tea"))
				ok(t, mapOn[int64](t, c, leader, "pages").Invalidate(canceled, "tea"))
				synctest.Wait()
				page(follower) // may return the old price
				time.Sleep(2 * time.Second)
				wantResults(t, page(follower), "1 <nil>", page(leader), "1 <nil>")
			})
		})
	}
}
