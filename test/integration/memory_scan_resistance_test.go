package integration

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// Within one map, entries that are never read do not displace popular ones. The same holds if they
// are in a separate map.
func TestUnreadMapDoesNotDisplacePopularMap(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, kind := range []string{"replicated", "partitioned"} {
		t.Run(kind, func(t *testing.T) {
			together := missRateDuringScan(t, kind, imdgo.S3FIFO, "products")
			for name, policy := range map[string]imdgo.EvictionPolicy{"S3FIFO": imdgo.S3FIFO, "LRU": imdgo.LRU} {
				limit := 1.25 * together
				if policy == imdgo.LRU { // LRU is not scan-resistant within a map, and its entries are larger
					limit = 0.6 * missRateDuringScan(t, kind, policy, "products")
				}
				if apart := missRateDuringScan(t, kind, policy, "receipts"); apart > limit {
					t.Errorf("%s: %.0f misses per 1,000 reads with two maps, want at most %.0f", name, apart, limit)
				}
			}
		})
	}
}

// missRateDuringScan returns the misses per 1,000 reads of the map "products". For each read, it writes a
// new key to unreadMap.
func missRateDuringScan(t *testing.T, kind string, policy imdgo.EvictionPolicy, unreadMap string) (perMille float64) {
	const rounds, perRound = 600, 100
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 1, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(4<<20),
			imdgo.WithPartitionCount(8), imdgo.WithPartitionedMemoryPercent(90)))
		type setMany func(context.Context, map[int64]string, ...imdgo.WriteOption) error
		openMap := func(name string) (func(int64) bool, setMany) {
			if kind == "replicated" {
				m := open[int64, string](t, c.Leader().Cache, name, policy)
				return func(key int64) bool { _, found := m.Get(key); return found }, m.SetMany
			}
			m, err := imdgo.OpenPartitionedMap[int64, string](c.Leader().Cache, name, policy)
			ok(t, err)
			return func(key int64) bool {
				_, err := m.Get(ctx, key)
				if err != nil {
					wantErr(t, err, imdgo.ErrNotFound)
				}
				return err == nil
			}, m.SetMany
		}
		hasProduct, setProducts := openMap("products")
		_, setUnread := openMap(unreadMap)
		popular, value := rand.NewZipf(rand.New(rand.NewPCG(1, 2)), 1.1, 20, 5000), strings.Repeat("v", 200)
		misses, next := 0, int64(0)
		for round := range rounds {
			loaded, written := map[int64]string{}, map[int64]string{}
			for range perRound {
				if key := int64(popular.Uint64()); !hasProduct(key) {
					loaded[key] = value
				}
				next--
				written[next] = value
			}
			if round >= rounds/2 {
				misses += len(loaded)
			}
			ok(t, setProducts(ctx, loaded))
			ok(t, setUnread(ctx, written))
		}
		perMille = 1000 * float64(misses) / (rounds / 2 * perRound)
		t.Logf("policy %d, unread entries in %q: %.0f misses per 1,000 reads", policy, unreadMap, perMille)
	})
	return perMille
}
