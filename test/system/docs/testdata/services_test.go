// These tests run the services of the migration guides.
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
	newcache "github.com/inelpandzic/imdgo/test/system/docs/cache-interface/after"
	oldcache "github.com/inelpandzic/imdgo/test/system/docs/cache-interface/before"
	newlogins "github.com/inelpandzic/imdgo/test/system/docs/go-cache/after"
	newthumbnails "github.com/inelpandzic/imdgo/test/system/docs/groupcache/after"
	newcarts "github.com/inelpandzic/imdgo/test/system/docs/redis/after"
	newprofiles "github.com/inelpandzic/imdgo/test/system/docs/ristretto-otter/after"
	oldprofiles "github.com/inelpandzic/imdgo/test/system/docs/ristretto-otter/before"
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

// row is a database with one row.
type row[V any] struct {
	mu    sync.Mutex
	value V
	loads int
}

func (r *row[V]) Load(context.Context, string) (V, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.loads++
	return r.value, nil
}

func (r *row[V]) Save(_ context.Context, _ string, value V) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.value = value
	return nil
}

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

type profiles[P any] struct{ row[*P] }

func (db *profiles[P]) Save(ctx context.Context, id string, p P) error {
	return db.row.Save(ctx, id, &p)
}

func TestProfiles(t *testing.T) {
	old := new(profiles[oldprofiles.Profile])
	a, b := must(oldprofiles.NewProfiles(old)), must(oldprofiles.NewProfiles(old))
	must(b.Get(ctx, "ada"))
	check(a.Save(ctx, "ada", oldprofiles.Profile{Name: "Ada"}))
	want(t, "on the same instance", must(a.Get(ctx, "ada")), "&{Ada}")
	want(t, "on the other instance before", must(b.Get(ctx, "ada")), "<nil>")

	db := new(profiles[newprofiles.Profile])
	start := func(c *imdgo.Cache) (*newprofiles.Profiles, error) { return newprofiles.NewProfiles(c, db) }
	instances(t, start, func(t *testing.T, a, b *newprofiles.Profiles) {
		want(t, "a missing profile", must(a.Get(ctx, "ada")), "<nil>")
		want(t, "a missing profile", must(b.Get(ctx, "ada")), "<nil>")
		want(t, "loads", db.loads, 1)
		check(a.Save(ctx, "ada", newprofiles.Profile{Name: "Ada"}))
		settle()
		want(t, "on the other instance after", must(b.Get(ctx, "ada")), "&{Ada}")
	})
}

func TestThumbnails(t *testing.T) {
	picture := &row[[]byte]{value: []byte{2}}
	start := func(c *imdgo.Cache) (*newthumbnails.Thumbnails, error) {
		return newthumbnails.NewThumbnails(c, picture.Load)
	}
	instances(t, start, func(t *testing.T, a, b *newthumbnails.Thumbnails) {
		want(t, "the picture", must(a.Get(ctx, "cat")), "[2]")
		want(t, "the picture", must(b.Get(ctx, "cat")), "[2]")
		want(t, "loads", picture.loads, 1)
		picture.value = []byte{3}
		check(a.Changed(ctx, "cat"))
		settle()
		want(t, "the new picture", must(b.Get(ctx, "cat")), "[3]")
	})
}

func TestCarts(t *testing.T) {
	type carts interface {
		Add(ctx context.Context, user, item string) error
	}
	fill := func(instances ...carts) {
		var requests sync.WaitGroup
		for i := range 10 {
			requests.Go(func() { check(instances[i%len(instances)].Add(ctx, "ada", "tea")) })
		}
		requests.Wait()
	}
	instances(t, newcarts.NewCarts, func(t *testing.T, a, b *newcarts.Carts) {
		fill(a, b)
		want(t, "items after", len(must(b.Get(ctx, "ada")).Items), 10)
		want(t, "another cart", must(b.Get(ctx, "bob")), "{[]}")
	})
}

func TestCartIsBounded(t *testing.T) {
	instances(t, newcarts.NewCarts, func(t *testing.T, a, _ *newcarts.Carts) {
		want(t, "a huge item is added", a.Add(ctx, "eve", strings.Repeat("x", 100_000)) == nil, false)
		for range 100 {
			check(a.Add(ctx, "ada", "tea"))
		}
		want(t, "item 101 is added", a.Add(ctx, "ada", "tea") == nil, false)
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
