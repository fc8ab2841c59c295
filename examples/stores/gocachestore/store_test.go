//go:build ignore

package gocachestore

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/eko/gocache/lib/v4/cache"
	"github.com/eko/gocache/lib/v4/marshaler"
	"github.com/eko/gocache/lib/v4/store"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, node *imdgotest.Node, name string) *cache.Cache[any] {
	t.Helper()
	s, err := New(node.Cache, name, []store.Option{store.WithExpiration(time.Hour)})
	ok(t, err)
	return cache.New[any](s)
}

func want(t *testing.T, c *cache.Cache[any], key string, value any, wantErr error) {
	t.Helper()
	if got, err := c.Get(t.Context(), key); got != value || !errors.Is(err, wantErr) {
		t.Errorf("Get(%q) = %v, %v, want %v, %v", key, got, err, value, wantErr)
	}
}

func TestValuesAndExpiration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type user struct{ Name string }
		ctx := t.Context()
		c := open(t, imdgotest.NewCluster(t, 1).Leader(), "cache")
		ada := user{"Ada\nLovelace"}
		if err := c.Set(ctx, "ada", ada); !errors.Is(err, imdgo.ErrInvalid) {
			t.Errorf("Set of a struct: got %v, want ErrInvalid", err)
		}
		ok(t, marshaler.New(c).Set(ctx, "ada", ada))
		var got user
		if _, err := marshaler.New(c).Get(ctx, "ada", &got); err != nil || got != ada {
			t.Errorf("got %v, %v, want %v", got, err, ada)
		}
		ok(t, c.Set(ctx, "lasting", "v", store.WithExpiration(-1)))
		for key, want := range map[string]time.Duration{"ada": time.Hour, "lasting": 0} {
			if _, ttl, err := c.GetWithTTL(ctx, key); err != nil || ttl.Round(time.Second) != want {
				t.Errorf("%s: got the TTL %v, %v, want %v", key, ttl, err, want)
			}
		}
	})
}

func TestRemovalsReachOtherInstancesButNoOtherStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := imdgotest.NewCluster(t, 3)
		writer, reader := open(t, c.Node("n1"), "cache"), open(t, c.Node("n2"), "cache")
		other := open(t, c.Node("n1"), "other")
		tags := []string{"", "any\ntag"}
		ok(t, other.Set(ctx, "k", "v", store.WithTags(tags)))
		for _, remove := range []func() error{
			func() error { return writer.Delete(ctx, "k") },
			func() error { return writer.Invalidate(ctx, store.WithInvalidateTags(tags[1:])) },
			func() error { return writer.Clear(ctx) },
		} {
			ok(t, writer.Set(ctx, "k", "v", store.WithTags(tags)))
			ok(t, writer.Invalidate(ctx, store.WithInvalidateTags([]string{"unrelated"})))
			want(t, reader, "k", "v", nil)
			ok(t, remove())
			want(t, reader, "k", nil, store.NotFound{})
			want(t, other, "k", "v", nil)
		}
	})
}

func TestNeitherACrashNorIsolationCausesAMiss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		reader := open(t, c.Node("n2"), "cache")
		ok(t, open(t, c.Node("n1"), "cache").Set(t.Context(), "token", "used"))
		c.Restart("n1")
		time.Sleep(2 * time.Minute)
		want(t, reader, "token", "used", nil)

		c.Isolate("n2")
		time.Sleep(2 * time.Second)
		if _, err := reader.Get(t.Context(), "token"); err == nil || errors.Is(err, store.NotFound{}) {
			t.Errorf("Get on an isolated instance: got %v, want an error other than a miss", err)
		}
	})
}
