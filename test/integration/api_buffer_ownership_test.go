package integration

import (
	"context"
	"errors"
	"iter"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/inelpandzic/imdgo"
)

// borrowed returns a string that aliases a request buffer, as the route parameters of Fiber do. reuse
// overwrites the buffer, as the next request does.
func borrowed(s string) (alias string, reuse func(next string)) {
	buf := []byte(s)
	return unsafe.String(&buf[0], len(buf)), func(next string) { copy(buf, next) }
}

// wantLatest checks the value of key with a linearizable read. The zero value means that there is no entry.
func wantLatest[V comparable](t *testing.T, m mapOf[V], key string, want V) {
	t.Helper()
	e, err := m.GetEntry(ctx, key, imdgo.Linearizable)
	if e.Value != want || (err != nil && !errors.Is(err, imdgo.ErrNotFound)) {
		t.Errorf("GetEntry(%q) = %v, %v, want %v", key, e.Value, err, want)
	}
}

func slowProfile(_ context.Context, id string) (string, error) {
	time.Sleep(80 * time.Millisecond)
	return "profile of " + id, nil
}

// In each of these, work continues after the caller has returned and reused its memory.
var ownershipSpecs = []spec{
	{"a write-back keeps its key", func(t *testing.T, s *fixture) {
		m := openOn[string](t, s, "n1")
		ok(t, m.Clear(ctx))
		key, reuse := borrowed("ada")
		_, err := m.GetOrLoad(within(t, 50*time.Millisecond), key, slowProfile)
		ok(t, err)
		reuse("bob")
		time.Sleep(time.Second)
		wantLatest(t, m, "ada", "profile of ada")
		wantLatest(t, m, "bob", "")
	}},
	{"a refresh keeps its key", func(t *testing.T, s *fixture) {
		for _, n := range s.Nodes() { // one of them holds no replica of the partition
			m := openOn[string](t, s, n.Name, imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Second))
			ok(t, m.Set(ctx, "ada", "old"))
			time.Sleep(2 * time.Second)
			key, reuse := borrowed("ada")
			_, err := m.GetOrLoad(ctx, key, slowProfile)
			ok(t, err)
			reuse("bob")
			time.Sleep(time.Second)
			wantLatest(t, m, "ada", "profile of ada")
			wantLatest(t, m, "bob", "")
		}
	}},
	{"only a map without RefreshAfter passes context values to its loads", func(t *testing.T, s *fixture) {
		type tenantKey struct{}
		request := context.WithValue(ctx, tenantKey{}, "ada")
		tenants := make(chan any, 3)
		load := func(ctx context.Context, _ string) (int, error) {
			tenants <- ctx.Value(tenantKey{})
			return 1, nil
		}
		m := openOn[int](t, s, "n1", imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Second))
		for range 2 { // a load, and a refresh
			_, err := m.GetOrLoad(request, "k", load)
			ok(t, err)
			time.Sleep(2 * time.Second)
		}
		_, err := openOn[int](t, s, "n1").GetOrLoad(request, "other", load)
		ok(t, err)
		wantResults(t, result(<-tenants, <-tenants, <-tenants), result(nil, nil, "ada"))
	}},
	{"pending invalidations keep their keys and tags", func(t *testing.T, s *fixture) {
		n := s.Followers()[0]
		m := openOn[int](t, s, n.Name, imdgo.TagsFunc(func(key string, _ int) []string { return []string{key} }))
		ok(t, m.SetMany(ctx, map[string]int{"ada": 1, "bob": 2, "eve": 3}))
		s.Isolate(n.Name)
		name, reuse := borrowed("ada")
		ok(t, m.Invalidate(ctx, name))
		reuse("eve")
		ok(t, n.Cache.InvalidateTags(ctx, name))
		reuse("bob")
		s.Heal()
		eventually(t, "the removals are applied", func() bool { return n.Cache.Stats().PendingInvalidations == 0 })
		wantLatest(t, m, "ada", 0)
		wantLatest(t, m, "eve", 0)
		wantLatest(t, m, "bob", 2)
	}},
	{"queued updates keep their key", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1")
		ok(t, m.Clear(ctx))
		slowIncrement := func(n int, _ bool) (int, error) {
			time.Sleep(10 * time.Millisecond)
			return n + 1, nil
		}
		var callers sync.WaitGroup
		for range 3 {
			callers.Go(func() {
				key, reuse := borrowed("ada")
				if _, err := m.Update(ctx, key, slowIncrement); err != nil {
					t.Error(err)
				}
				reuse("bob")
			})
		}
		callers.Wait()
		wantLatest(t, m, "ada", 3)
		wantLatest(t, m, "bob", 0)
	}},
	{"a map keeps its name", func(t *testing.T, s *fixture) {
		other := openOn[int](t, s, "n2")
		name, reuse := borrowed(s.name)
		s.name = name
		m := openOn[int](t, s, "n1")
		reuse("X")
		ok(t, m.Set(ctx, "ada", 1))
		wantLatest(t, other, "ada", 1)
	}},
}

func TestWatchKeepsItsKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := open[string, int](t, newSingleNode(t), "m")
		key, reuse := borrowed("ada")
		next, stop := iter.Pull2(m.WatchKeys(ctx, key))
		defer stop()
		reuse("bob")
		_, err, _ := next()
		ok(t, err)
		ok(t, m.SetMany(ctx, map[string]int{"ada": 1, "bob": 2}))
		if changes, err, _ := next(); len(changes) != 1 || changes[0].Key != "ada" {
			t.Errorf("Watch yielded %v, %v, want the change of ada", changes, err)
		}
	})
}
