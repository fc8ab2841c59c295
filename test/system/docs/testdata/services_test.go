// These tests run the services of the pages.
package docs

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/contrib/cachestore"
	"github.com/inelpandzic/imdgo/imdgotest"
	oldcache "github.com/inelpandzic/imdgo/test/system/docs/cached"
	newcache "github.com/inelpandzic/imdgo/test/system/docs/cached2"
	"github.com/inelpandzic/imdgo/test/system/docs/cart"
	"github.com/inelpandzic/imdgo/test/system/docs/newlogins"
)

var ctx = context.Background()

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func want(t *testing.T, what string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// instances runs a test with two instances of a cluster.
func instances[S any](t *testing.T, start func(*imdgo.Cache) (S, error), test func(t *testing.T, a, b S)) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		test(t, must(start(c.Node("n1").Cache)), must(start(c.Node("n2").Cache)))
	})
}

// settle lets all writes reach all instances, in fake time.
func settle() { time.Sleep(100 * time.Millisecond) }

func TestLogins(t *testing.T) {
	instances(t, newlogins.NewLogins, func(t *testing.T, a, b *newlogins.Logins) {
		check(a.Issue(ctx, "ada", "4711"))
		var passed atomic.Int32
		var attempts sync.WaitGroup
		for _, instance := range []*newlogins.Logins{a, b, a, b} {
			attempts.Go(func() {
				if instance.Check(ctx, "ada", "4711") == nil {
					passed.Add(1)
				}
			})
		}
		attempts.Wait()
		want(t, "logins with one code", passed.Load(), 1)
		check(a.Issue(ctx, "ada", "0815"))
		want(t, "an earlier code", b.Check(ctx, "ada", "4711"), newlogins.ErrRefused)

		check(a.Issue(ctx, "bob", "0815"))
		for range 5 {
			want(t, "a wrong code", b.Check(ctx, "bob", "4711"), newlogins.ErrRefused)
		}
		want(t, "the sixth attempt", a.Check(ctx, "bob", "0815"), newlogins.ErrRefused)
	})
}

func TestInventedNamesTakeNoMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cache := imdgotest.NewCluster(t, 1).Leader().Cache
		logins := must(newlogins.NewLogins(cache))
		want(t, "an invented name", logins.Check(ctx, "nobody", "4711"), newlogins.ErrRefused)
		want(t, "entries", cache.Stats().Entries, 0)
	})
}

type sessions = imdgo.Map[string, cart.Session]

func openSessions(cache *imdgo.Cache) (*sessions, error) {
	return imdgo.OpenMap[string, cart.Session](cache, "sessions", imdgo.Authoritative())
}

func TestCartKeepsConcurrentChanges(t *testing.T) {
	instances(t, openSessions, func(t *testing.T, a, b *sessions) {
		check(a.Set(ctx, "ada", cart.Session{}))
		var requests sync.WaitGroup
		for range 5 {
			requests.Go(func() { must(cart.Add(ctx, a, "ada", "tea")) })
			requests.Go(func() { must(cart.Add(ctx, b, "ada", "tea")) })
		}
		requests.Wait()
		want(t, "items", len(must(b.GetEntry(ctx, "ada")).Value.Cart), 10)
	})
}

func TestCartIsBounded(t *testing.T) {
	instances(t, openSessions, func(t *testing.T, a, _ *sessions) {
		adds := func(item string) bool {
			_, err := cart.Add(ctx, a, "ada", item)
			return err == nil
		}
		want(t, "an item is added without a session", adds("tea"), false)
		check(a.Set(ctx, "ada", cart.Session{}))
		want(t, "a huge item is added", adds(strings.Repeat("x", 100_000)), false)
		for range 100 {
			want(t, "an item is added", adds("tea"), true)
		}
		want(t, "item 101 is added", adds("tea"), false)
	})
}

// Another instance changes a row and deletes its key, while a reader is still querying the old row.
func TestOnlyGetOrLoadDropsTheRowOfASlowReader(t *testing.T) {
	type helper func(context.Context, *cachestore.Store, string, func(context.Context) (string, error)) (string, error)
	start := func(c *imdgo.Cache) (*cachestore.Store, error) { return cachestore.New(c, "cache") }
	for wantRow, cached := range map[string]helper{"old": oldcache.Cached[string], "new": newcache.Cached[string]} {
		instances(t, start, func(t *testing.T, a, b *cachestore.Store) {
			read := func(s *cachestore.Store, row string) string {
				return must(cached(ctx, s, "ada", func(context.Context) (string, error) { return row, nil }))
			}
			must(cached(ctx, a, "ada", func(context.Context) (string, error) { return "old", b.Delete(ctx, "ada") }))
			settle()
			want(t, "after the change", read(b, "new"), wantRow)
			settle()
			want(t, "on a hit", read(a, "queried again"), wantRow)
		})
	}
}
