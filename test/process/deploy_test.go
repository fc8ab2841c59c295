package process

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The second release renames a field. Without schema versions, each would read the other's price as 0.
type (
	productV1 struct{ Row, Price int }
	productV2 struct{ Row, Cents int }
)

// basePrice is the price of a row with version 0. Each version adds 1.
const basePrice = 100

// openRelease opens the maps of a release of the shop. Release 0 caches bare versions.
func openRelease(cache *imdgo.Cache, release int) ([2]rowMap[int], error) {
	switch release {
	case 1:
		return openProductMaps(cache, func(p productV2) productV1 { return productV1{p.Row, p.Cents} },
			func(p productV1) productV2 { return productV2{p.Row, p.Price} })
	case 2:
		same := func(p productV2) productV2 { return p }
		return openProductMaps(cache, same, same)
	}
	return openRowMaps[int](cache)
}

// productMap caches the version of a row as the price in a struct of type P.
type productMap[P any] struct {
	rowMap[P]
	to   func(productV2) P
	from func(P) productV2
}

func openProductMaps[P any](cache *imdgo.Cache, to func(productV2) P, from func(P) productV2) ([2]rowMap[int], error) {
	maps, err := openRowMaps[P](cache)
	return [2]rowMap[int]{productMap[P]{maps[0], to, from}, productMap[P]{maps[1], to, from}}, err
}

func (m productMap[P]) GetOrLoad(ctx context.Context, row int, load func(context.Context, int) (int, error),
	opts ...imdgo.WriteOption) (int, error) {
	cached, err := m.rowMap.GetOrLoad(ctx, row, func(ctx context.Context, row int) (P, error) {
		version, err := load(ctx, row)
		return m.to(productV2{row, basePrice + version}), err
	}, opts...)
	p := m.from(cached)
	if err == nil && (p.Row != row || p.Cents < basePrice) {
		err = fmt.Errorf("wrong response for row %d: %+v", row, cached)
	}
	return p.Cents - basePrice, err
}

// hitRatio returns the share of requests since the last report that did not query the database. It
// fails the test if any response was wrong.
func (p *process) hitRatio() float64 {
	p.cluster.t.Helper()
	var traffic Traffic
	p.call("Report", 0, &traffic)
	if traffic.Failure != "" {
		p.cluster.t.Fatalf("%s: %s", p.addr, traffic.Failure)
	}
	hits := traffic.Requests
	for _, n := range traffic.Queries {
		hits -= n
	}
	return float64(hits) / float64(max(traffic.Requests, 1))
}

func TestRolloutAndRollbackOfARenamedField(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, disk := range map[string]bool{"in memory": false, "on disk": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := &cluster{t: t, disk: disk, dir: t.TempDir()}
			t.Cleanup(c.stop)
			all, database := c.add(3), t.TempDir()
			open := func(p *process, release int) {
				// The entries of stable rows stay foreign, so invalidations cannot conceal a release
				// that loads on every call.
				s := ShopSettings{Database: database, Owner: p == all[0], Release: release, StableRows: rows / 2}
				p.call("OpenShop", s, nil)
			}
			// measure returns the hit ratio of each process during the next second.
			measure := func() (ratios []float64) {
				for _, p := range all {
					p.hitRatio()
				}
				time.Sleep(time.Second)
				for _, p := range all {
					ratios = append(ratios, p.hitRatio())
				}
				return ratios
			}
			await := func(stage string, minRatio float64) {
				start, ratios := time.Now(), []float64(nil)
				c.eventually(fmt.Sprintf("%s: all hit ratios reach %.2f", stage, minRatio), func() bool {
					ratios = measure()
					return slices.Min(ratios) >= minRatio
				})
				t.Logf("%s: hit ratios %.2f after %v", stage, ratios, time.Since(start).Round(time.Second))
			}

			c.start(all...)
			for _, p := range all {
				open(p, 1)
			}
			await("warm-up", 0.9)
			normal := slices.Min(measure())
			for _, release := range []int{2, 1} {
				for i, p := range all {
					p.call("StopShop", 0, nil)
					p.hitRatio() // checks its last responses
					p.close()
					c.start(p)
					open(p, release)
					minRatio := 0.8 // while both releases run, an invalidation can cost each process a query
					if i == len(all)-1 {
						minRatio = normal - 0.02
					}
					await(fmt.Sprintf("release %d on %d of %d", release, i+1, len(all)), minRatio)
				}
			}

			for _, p := range all {
				p.call("StopShop", 0, nil)
				p.hitRatio()
			}
			for _, p := range all {
				c.eventually("nothing is pending", func() bool {
					var pending int
					p.call("Pending", 0, &pending)
					return pending == 0
				})
			}
			c.waitReady(all...)
			for _, p := range all {
				p.call("Audit", 0, nil)
			}
		})
	}
}
