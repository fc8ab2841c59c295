package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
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

// A popular page is built from a cached price, and both carry the product's tag. Nothing fails, and all links are
// equally fast, but only replicated maps apply invalidations in a common order.
func TestPageIsNotBuiltFromAnInvalidatedPrice(t *testing.T) {
	t.Parallel()
	gone := canceledContext() // so that the calls do not wait
	for name, invalidate := range map[string]productInvalidator{
		"tag": func(cache *imdgo.Cache, _, _ mapOf[int], product string) error {
			return cache.InvalidateTags(ctx, product)
		},
		"keys": func(_ *imdgo.Cache, prices, pages mapOf[int], product string) error {
			return errors.Join(prices.Invalidate(gone, product), pages.Invalidate(gone, product))
		},
	} {
		for _, kind := range []string{"replicated", "partitioned"} {
			forEachKind(t, fmt.Sprint(name, " of ", kind, " pages"), func(t *testing.T, s *fixture) {
				s.start(t)
				pages := &fixture{Cluster: s.Cluster, partitioned: kind == "partitioned", name: "pages"}
				wantFreshPages(t, s, pages, invalidate)
			})
		}
	}
}

// A productInvalidator invalidates the price and the page of a product.
type productInvalidator func(cache *imdgo.Cache, prices, pages mapOf[int], product string) error

// wantFreshPages changes the prices of products while their pages are being read, with every pair of a writing and a
// reading node. It checks that no old page remains.
func wantFreshPages(t *testing.T, priceMap, pageMap *fixture, invalidate productInvalidator) {
	tags := imdgo.TagsFunc(func(product string, _ int) []string { return []string{product} })
	prices, pages := openOnAll(t, priceMap, tags), openOnAll(t, pageMap, tags)
	slowLinks(priceMap.Cluster, time.Millisecond/4)
	for i, product := range manyKeys("product ", 24) {
		writer, reader := i%3, (i+1+i/3%2)%3
		var row atomic.Int64
		query := func(context.Context, string) (int, error) {
			defer time.Sleep(5 * time.Millisecond)
			return int(row.Load()), nil
		}
		render := reading(prices[reader], product, query)
		wantLoad(t, pages[reader], product, render, 0)
		time.Sleep(queryTime)

		stop := callAtRate(5000, func() error {
			_, err := pages[reader].GetOrLoad(ctx, product, render)
			return err
		})
		row.Store(1)
		ok(t, invalidate(priceMap.Node(threeNodes[writer]).Cache, prices[writer], pages[writer], product))
		time.Sleep(30 * time.Millisecond)
		wantResults(t, result(stop().failed), "0")
		time.Sleep(queryTime) // until the last page is stored
		wantLoad(t, pages[reader], product, render, 1)
	}
}
