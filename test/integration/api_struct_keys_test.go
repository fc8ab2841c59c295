package integration

import (
	"context"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

type orderKey struct {
	Tenant string
	id     int64
}

func (k orderKey) PartitionKey() string { return k.Tenant }

// invoiceKey has the same encoding as orderKey, but is another key type.
type invoiceKey struct {
	Tenant string
	number int64
}

func (k invoiceKey) PartitionKey() string { return k.Tenant }

func openOrders(t *testing.T, c *imdgo.Cache, opts ...imdgo.MapOption) *imdgo.PartitionedMap[orderKey, int64] {
	t.Helper()
	m, err := imdgo.OpenPartitionedMap[orderKey, int64](c, "partitioned", opts...)
	ok(t, err)
	return m
}

func TestStructKeysSurviveARestart(t *testing.T) {
	longUnlessRace(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(t.TempDir()))
		want := map[orderKey]int64{{"a", 1}: 1, {"a", 2}: 2, {"\xff", 3}: 3}
		ttl := imdgo.TTLFunc(func(k orderKey, _ int64) time.Duration { return time.Duration(k.id) * time.Hour })
		load := func(_ context.Context, k orderKey) (int64, error) { return k.id, nil }
		loadMany := func(context.Context, []orderKey) (map[orderKey]int64, error) { return want, nil }
		first := c.Node("n1").Cache
		for key := range want {
			_, err := open[orderKey, int64](t, first, "replicated", ttl).GetOrLoad(ctx, key, load)
			ok(t, err)
			_, err = openOrders(t, first).Len(ctx) // waits for the partitions
			ok(t, err)
			_, err = openOrders(t, first).GetOrLoadMany(ctx, []orderKey{key}, loadMany)
			ok(t, err)
		}
		settle()
		nodes := c.Nodes()
		for _, n := range nodes {
			c.Kill(n.Name)
		}
		for _, n := range nodes {
			c.Restart(n.Name)
		}
		c.WaitReady()

		for _, n := range c.Nodes() {
			_, err := imdgo.OpenMap[invoiceKey, int64](n.Cache, "replicated")
			wantErr(t, err, imdgo.ErrMapMismatch)
			_, err = imdgo.OpenPartitionedMap[invoiceKey, int64](n.Cache, "partitioned")
			wantErr(t, err, imdgo.ErrMapMismatch)

			m := open[orderKey, int64](t, n.Cache, "replicated")
			if got := maps.Collect(m.All()); !maps.Equal(got, want) {
				t.Errorf("%s: the replicated map holds %v, want %v", n.Name, got, want)
			}
			if left, _ := m.TTL(orderKey{"a", 2}); left.Round(time.Hour) != 2*time.Hour {
				t.Errorf("%s: TTL = %v, want 2h", n.Name, left)
			}
			orders := openOrders(t, n.Cache)
			got := make(map[orderKey]int64)
			for item, err := range orders.All(ctx) {
				ok(t, err)
				got[item.Key], err = orders.Get(ctx, item.Key)
				ok(t, err)
			}
			if !maps.Equal(got, want) {
				t.Errorf("%s: the partitioned map holds %v, want %v", n.Name, got, want)
			}
		}
	})
}

func TestStructKeysInPartialError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 1)
		m := openOrders(t, c.Leader().Cache, imdgo.MaxEntries(8), imdgo.NoEviction) // one for each partition
		err := m.SetMany(ctx, map[orderKey]int64{{"a", 1}: 1, {"a", 2}: 2, {"b", 1}: 3})
		var partial *imdgo.PartialError[orderKey]
		if !errors.As(err, &partial) || len(partial.Failed) != 2 {
			t.Fatalf("SetMany = %v, want a PartialError for the two keys of one tenant", err)
		}
		wantErr(t, partial.Failed[orderKey{"a", 1}], imdgo.ErrTooLarge)
		wantErr(t, partial.Failed[orderKey{"a", 2}], imdgo.ErrTooLarge)
	})
}

func TestStructKeysMayAliasABuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := open[orderKey, int64](t, imdgotest.NewCluster(t, 1).Leader().Cache, "m")
		buffer := []byte("acme")
		key := orderKey{unsafe.String(&buffer[0], len(buffer)), 1}
		limited, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		changes := m.WatchKeys(limited, key)
		var loaded orderKey
		_, err := m.GetOrLoad(ctx, key, func(_ context.Context, k orderKey) (int64, error) {
			loaded = k
			return 1, nil
		})
		ok(t, err)
		settle()
		copy(buffer, "next")

		want := orderKey{"acme", 1}
		if _, found := m.Get(want); !found || loaded != want {
			t.Errorf("found = %t after loading %v, want an entry for %v", found, loaded, want)
		}
		for batch, err := range changes {
			ok(t, err)
			if len(batch) > 0 && batch[0].Key == want {
				return
			}
			ok(t, m.Set(ctx, want, 2))
		}
		t.Errorf("Watch did not yield %v", want)
	})
}

func TestStructKeysOfTwoTypesShareNoLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cache := imdgotest.NewCluster(t, 1).Leader().Cache
		orders := openOrders(t, cache)
		invoices, err := imdgo.OpenPartitionedMap[invoiceKey, int64](cache, "partitioned")
		ok(t, err) // the map does not exist yet
		ok(t, orders.Set(ctx, orderKey{}, 0))
		wantErr(t, invoices.Set(ctx, invoiceKey{}, 0), imdgo.ErrMapMismatch)

		done := make(chan error)
		go func() {
			_, err := orders.GetOrLoad(ctx, orderKey{"a", 1}, func(context.Context, orderKey) (int64, error) {
				time.Sleep(50 * time.Millisecond)
				return 1, nil
			})
			done <- err
		}()
		settle()
		load := func(context.Context, invoiceKey) (int64, error) { return 2, nil }
		if got, err := invoices.GetOrLoad(ctx, invoiceKey{"a", 1}, load); got != 2 || err != nil {
			t.Errorf("GetOrLoad = %d, %v; want its own value, 2", got, err)
		}
		ok(t, <-done)
	})
}
