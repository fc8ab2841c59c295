package docs

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/dgraph-io/ristretto/v2"
	"github.com/hashicorp/golang-lru/v2/expirable"
	"github.com/jellydator/ttlcache/v3"
	"github.com/maypok86/otter/v2"
	gocache "github.com/patrickmn/go-cache"
	"github.com/redis/go-redis/v9"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// These tests check what the migration guides say about other caches, and about what differs in imdgo.

func verify(t *testing.T, text string, holds bool) {
	t.Helper()
	if !holds {
		t.Errorf("the guides are wrong: %s", text)
	}
}

func TestTTLsOfOtherCaches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := gocache.New(time.Minute, 0)
		c.Set("default", 1, 0)
		c.Set("forever", 1, -1)
		tc := ttlcache.New(ttlcache.WithTTL[string, int](time.Minute))
		tc.Set("default", 1, 0)
		tc.Set("forever", 1, -1)
		tc.Set("read", 1, 0)
		l := expirable.NewLRU[string, int](0, nil, -1)
		l.Add("forever", 1)
		for range 3 {
			time.Sleep(40 * time.Second)
			verify(t, "in ttlcache, a read renews the TTL", tc.Get("read") != nil)
		}
		_, left := c.Items()["forever"]
		verify(t, "go-cache: 0 is the default, -1 forever", left && len(c.Items()) == 1)
		verify(t, "ttlcache: 0 is the default, -1 forever", tc.Has("forever") && !tc.Has("default"))
		_, left = l.Get("forever")
		verify(t, "expirable: a negative TTL never expires", left)
	})

	r, err := ristretto.NewCache(&ristretto.Config[string, int]{NumCounters: 100, MaxCost: 1000, BufferItems: 64})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	verify(t, "ristretto drops a write with a negative TTL", !r.SetWithTTL("key", 1, 1, -1))

	o := otter.Must(&otter.Options[string, int]{ExpiryCalculator: otter.ExpiryWriting[string, int](time.Hour)})
	defer o.StopAllGoroutines()
	o.Set("key", 1)
	o.SetExpiresAfter("key", -1)
	entry, _ := o.GetEntry("key")
	verify(t, "otter ignores a negative TTL", entry.ExpiresAfter().Round(time.Hour) == time.Hour)

	server := miniredis.RunT(t)
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close()
	rdb.Set(t.Context(), "key", 1, time.Hour)
	rdb.Set(t.Context(), "key", 2, -1)
	verify(t, "go-redis: -1 keeps the TTL", server.TTL("key") == time.Hour)
	rdb.Set(t.Context(), "key", 3, -time.Second)
	verify(t, "go-redis: other negative TTLs never expire", server.Exists("key") && server.TTL("key") == 0)
	rdb.Expire(t.Context(), "key", -time.Second)
	verify(t, "go-redis: Expire with a negative TTL deletes", !server.Exists("key"))
}

func open[V any](t *testing.T, node *imdgotest.Node, name string) *imdgo.Map[string, V] {
	m, err := imdgo.OpenMap[string, V](node.Cache, name, imdgo.TTL(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestValuesAndLimitsOfImdgo(t *testing.T) {
	type user struct {
		Password  string `json:"-"`
		Age, Home any
	}
	synctest.Test(t, func(t *testing.T) {
		node, ctx := imdgotest.NewCluster(t, 1).Leader(), t.Context()
		users, u := open[*user](t, node, "users"), &user{"secret", 36, map[string]string{"City": "London"}}
		verify(t, "a struct in an any is rejected",
			errors.Is(users.Set(ctx, "ada", &user{Home: struct{ City string }{}}), imdgo.ErrInvalid))
		verify(t, "a negative TTL is invalid", errors.Is(users.Set(ctx, "ada", u, imdgo.TTL(-1)), imdgo.ErrInvalid))
		verify(t, "TTL(0) is valid", users.Set(ctx, "ada", u, imdgo.TTL(0)) == nil)
		u.Password = "changed"
		time.Sleep(2 * time.Minute)
		first, found := users.Get("ada")
		second, _ := users.Get("ada")
		verify(t, "TTL(0) never expires, and callers share a value", found && first == second)
		verify(t, "the cache stores a copy, ignores json tags, and keeps only basic types behind any",
			reflect.DeepEqual(first, &user{"secret", 36, map[string]any{"City": "London"}}))

		_, err := imdgo.OpenMap[string, struct{ Err error }](node.Cache, "errors")
		verify(t, "OpenMap rejects a field of type error", errors.Is(err, imdgo.ErrInvalid))

		files, large := open[[]byte](t, node, "files"), make([]byte, 1<<20+1)
		verify(t, "values are limited to 1 MiB", files.Set(ctx, "fits", large[1:]) == nil &&
			errors.Is(files.Set(ctx, "large", large), imdgo.ErrTooLarge))
		load := func(context.Context, string) ([]byte, error) { return large, nil }
		loaded, err := files.GetOrLoad(ctx, "large", load)
		verify(t, "GetOrLoad returns a larger value", err == nil && len(loaded) == len(large) && files.Len() == 1)

		slow := func(ctx context.Context, _ string) ([]byte, error) {
			select {
			case <-time.After(6 * time.Minute):
			case <-ctx.Done():
			}
			return nil, ctx.Err()
		}
		start := time.Now()
		_, err = files.GetOrLoad(ctx, "slow", slow)
		verify(t, "a load times out after five minutes",
			errors.Is(err, imdgo.ErrTimeout) && time.Since(start) == 5*time.Minute)
		longer, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		_, err = files.GetOrLoad(longer, "slower", slow)
		verify(t, "a deadline gives a load more time", err == nil)
	})
}

func TestIsolatedInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := imdgotest.NewCluster(t, 3), t.Context()
		node := c.Followers()[0]
		here, there := open[int](t, node, "prices"), open[int](t, c.Leader(), "prices")
		verify(t, "a write works", here.SetMany(ctx, map[string]int{"tea": 1}) == nil)
		c.Isolate(node.Name)
		defer c.Heal() // Close waits for the invalidation
		verify(t, "the majority accepts writes", there.Delete(ctx, "tea") == nil)

		start := time.Now()
		verify(t, "a write fails when the quorum is lost", here.Delete(ctx, "other") != nil &&
			time.Since(start) < 10*time.Second && !node.Cache.Stats().QuorumLost.IsZero())
		loads := 0
		load := func(context.Context, string) (int, error) { loads++; return loads, nil }
		price, err := here.GetOrLoad(ctx, "milk", load)
		verify(t, "GetOrLoad returns the loaded value", price == 1 && err == nil)
		price, err = here.GetOrLoad(ctx, "milk", load)
		verify(t, "GetOrLoad keeps it on its instance", price == 1 && err == nil)
		verify(t, "Invalidate does not fail", here.Invalidate(ctx, "milk") == nil)
		price, err = here.GetOrLoad(ctx, "milk", load)
		verify(t, "Invalidate takes effect on its instance", price == 2 && err == nil)
		_, found := here.Get("tea")
		verify(t, "Get returns the old value", found)
		time.Sleep(61*time.Second - time.Since(start))
		_, found = here.Get("tea")
		verify(t, "the old value expires", !found)
	})
}
