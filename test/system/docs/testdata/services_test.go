// These tests run the services of the migration guides.
package docs

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	newcache "github.com/inelpandzic/imdgo/test/system/docs/cache-interface/after"
	newlogins "github.com/inelpandzic/imdgo/test/system/docs/go-cache/after"
	newthumbnails "github.com/inelpandzic/imdgo/test/system/docs/groupcache/after"
	"github.com/inelpandzic/imdgo/test/system/docs/pb"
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
		want(t, "a wrong code", b.Check(ctx, "ada", "4711"), newlogins.ErrRefused)
		want(t, "the sixth attempt", a.Check(ctx, "ada", "0815"), newlogins.ErrRefused)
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

func TestCacheInterface(t *testing.T) {
	type user struct{ Name string }
	start := func(c *imdgo.Cache) (newcache.Cache, error) {
		return newcache.NewCache[*user](c, "users", imdgo.TTL(time.Hour))
	}
	instances(t, start, func(t *testing.T, a, b newcache.Cache) {
		get := func(c newcache.Cache) string {
			value, found := c.Get(ctx, "ada")
			if !found {
				return fmt.Sprint(value)
			}
			return value.(*user).Name
		}
		for name, change := range map[string]func(){
			"Delete":              func() { b.Delete(ctx, "ada") },
			"Clear":               func() { b.Clear(ctx) },
			"Set after a commit":  func() { b.Set(ctx, "ada", &user{"new"}) },
			"Set of another type": func() { b.Set(ctx, "ada", "new") },
		} {
			want(t, "before "+name, get(a), "<nil>")
			change()
			a.Set(ctx, "ada", &user{"old"})
			want(t, "after "+name, get(a), "<nil>")
			a.SetWithTTL(ctx, "ada", &user{"new"}, time.Second)
			settle()
			want(t, "on the other instance", get(b), "new")
			time.Sleep(2 * time.Second)
		}
	})
}

func TestCacheInterfaceCachesAMissingRow(t *testing.T) {
	start := func(c *imdgo.Cache) (newcache.Cache, error) {
		return newcache.NewCache[*pb.User](c, "users", imdgo.Codec(proto.Marshal, proto.Unmarshal))
	}
	instances(t, start, func(t *testing.T, a, b newcache.Cache) {
		for key, row := range map[string]*pb.User{"missing": nil, "empty": {}} {
			a.Get(ctx, key)
			a.Set(ctx, key, row)
			settle()
			value, found := b.Get(ctx, key)
			want(t, key+" is found", found, true)
			want(t, key+" is nil", value == any((*pb.User)(nil)), row == nil)
		}
	})
}
