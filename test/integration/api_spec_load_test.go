package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
)

// A loaded value that the cluster does not take stays on its node for a time between these limits.
const minLocalLife, maxLocalLife = 30 * time.Second, 59 * time.Second

// loadSpecs specify GetOrLoad.
var loadSpecs = []spec{
	{"callers on one node share a load", func(t *testing.T, s *fixture) {
		var calls atomic.Int32
		var callers sync.WaitGroup
		load := func(context.Context, string) (int, error) {
			time.Sleep(queryTime)
			return int(calls.Add(1)), nil
		}
		for range 20 {
			// Each caller opens its own handle.
			callers.Go(func() { wantLoad(t, openOn[int](t, s, "n1"), "k", load, 1) })
		}
		callers.Wait()
		wantLoad(t, openOn[int](t, s, "n1"), "k", load, 1)
		wantResults(t, readStored(openOn[int](t, s, "n2"), "k"), "1")
	}},
	{"a failed load stores nothing", func(t *testing.T, s *fixture) {
		m, missing := openOn[int](t, s, "n1"), errors.New("no such row")
		_, err := m.GetOrLoad(ctx, "k", func(context.Context, string) (int, error) { return 0, missing })
		wantErr(t, err, missing)
		_, err = m.GetEntry(ctx, "k")
		wantErr(t, err, imdgo.ErrNotFound)
		_, err = m.GetOrLoad(ctx, "k", loadValue(1), imdgo.TTL(time.Hour))
		ok(t, err)
		e, err := m.GetEntry(ctx, "k")
		if left := e.ExpiresAt.Sub(s.Clock().Node("n1").Now()); e.Value != 1 || left < 59*time.Minute || err != nil {
			t.Errorf("%d is stored for %v, %v", e.Value, left, err)
		}
	}},
	{"a loaded value does not replace a newer one", func(t *testing.T, s *fixture) {
		m := openOn[string](t, s, "n1")
		load := func(context.Context, string) (string, error) { return "old", m.Set(ctx, "k", "new") }
		wantLoad(t, m, "k", load, "old")
		wantLoad(t, m, "k", load, "new")
		wantResults(t, readStored(m, "k"), "new")
	}},
	{"a waiting caller loads once the first has left", func(t *testing.T, s *fixture) {
		m, slow := openOn[int](t, s, "n1"), &countingSource{latency: 3 * queryTime}
		var callers sync.WaitGroup
		callers.Go(func() {
			_, err := m.GetOrLoad(ctxWithin(2*queryTime), "k", slow.load)
			wantErr(t, err, imdgo.ErrTimeout, context.DeadlineExceeded)
		})
		time.Sleep(queryTime)
		wantLoad(t, m, "k", slow.load, 2)
		callers.Wait()
	}},
	{"a panic of the load reaches its caller unchanged", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1")
		defer func() {
			wantResults(t, result(recover() == http.ErrAbortHandler), "true")
			wantLoad(t, m, "k", loadValue(1), 1)
		}()
		_, _ = m.GetOrLoad(ctx, "k", abort)
	}},
	{"a load may call runtime.Goexit", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1")
		var caller sync.WaitGroup
		caller.Go(func() {
			_, err := m.GetOrLoad(ctx, "k", func(context.Context, string) (int, error) {
				runtime.Goexit()
				return 0, nil
			})
			t.Errorf("GetOrLoad returned %v", err)
		})
		caller.Wait()
		wantLoad(t, m, "k", loadValue(1), 1)
	}},
	// A load requests its own key directly, through another key, or through a concurrent load.
	{"a cycle of loads ends", func(t *testing.T, s *fixture) {
		m, next := openOn[int](t, s, "n1"), map[string]string{"itself": "itself", "a": "b", "b": "c", "c": "a"}
		var running atomic.Int32
		var load func(ctx context.Context, key string) (int, error)
		load = func(ctx context.Context, key string) (int, error) {
			running.Add(1)
			defer running.Add(-1)
			time.Sleep(queryTime)
			return m.GetOrLoad(ctx, next[key], load)
		}
		want := imdgo.ErrTimeout
		if s.partitioned { // its nested calls wait for nothing, and reach the limit on nesting first
			want = imdgo.ErrInvalid
		}
		for _, keys := range [][]string{{"itself", "a"}, {"a", "b", "c"}} {
			var callers sync.WaitGroup
			for _, key := range keys {
				callers.Go(func() {
					if _, err := m.GetOrLoad(ctx, key, load); !errors.Is(err, want) {
						t.Errorf("%s: got error %v, want %v", key, err, want)
					}
				})
			}
			callers.Wait()
			time.Sleep(time.Second)
			wantResults(t, result(running.Load()), "0")
		}
	}},
	// A load function returns but leaves behind a goroutine that uses its context.
	{"a goroutine of a finished load may load the key again", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1")
		var refresh sync.WaitGroup
		_, err := m.GetOrLoad(ctx, "k", func(ctx context.Context, _ string) (int, error) {
			refresh.Go(func() {
				time.Sleep(2 * time.Second)
				if v, err := m.GetOrLoad(context.WithoutCancel(ctx), "k", loadValue(2)); v != 2 || err != nil {
					t.Errorf("GetOrLoad returned %d, %v, want 2", v, err)
				}
			})
			return 1, nil
		}, imdgo.TTL(time.Second))
		ok(t, err)
		refresh.Wait()
	}},
	{"every caller owns its bytes", func(t *testing.T, s *fixture) {
		buffer := []byte("value")
		for name, call := range map[string]func() ([]byte, error){
			"[]byte": func() ([]byte, error) {
				return openOn[[]byte](t, s, "n1").GetOrLoad(ctx, "k", loadValue(buffer))
			},
			"any": func() ([]byte, error) {
				v, err := openOn[any](t, s, "n1").GetOrLoad(ctx, "k", loadValue[any](buffer))
				return v.([]byte), err
			},
		} {
			s.name = "bytes in a map of " + name
			copy(buffer, "value")
			var callers sync.WaitGroup
			var mu sync.Mutex // guards buffer
			var got [20][]byte
			for i := range got {
				callers.Go(func() {
					var err error
					got[i], err = call()
					if err != nil {
						t.Error(err)
					}
					mu.Lock()
					defer mu.Unlock()
					copy(buffer, "xxxxx") // the owner reuses its buffer
				})
			}
			callers.Wait()
			for i, v := range got {
				if string(v) != "value" {
					t.Errorf("%s: caller %d has %q after another one has changed its bytes", name, i, v)
				}
				copy(v, "yyyyy")
			}
			if v, err := call(); string(v) != "value" || err != nil {
				t.Errorf("%s: %q is stored, %v", name, v, err)
			}
		}
	}},
	// In a map of any, a uint8 becomes an int64.
	{"the first caller gets the type that later ones get", func(t *testing.T, s *fixture) {
		m := openOn[any](t, s, "n1")
		for name, v := range map[string]any{"int": 7, "uint8": uint8(7), "slice": []int{7},
			"struct": productV1{7}, "time": time.Unix(7, 0).UTC(), "nil": nil} {
			first, err := m.GetOrLoad(ctx, name, loadValue(v))
			ok(t, err)
			wantLoad(t, m, name, loadValue[any]("loaded twice"), first)
		}
	}},
	{"a value that cannot be stored is returned as it was loaded", func(t *testing.T, s *fixture) {
		m, before := openOn[any](t, s, "n1"), s.Node("n1").Cache.Stats().LoadStoreErrors
		for range 2 {
			wantLoad(t, m, "k", loadValue[any](struct{ f func() }{}), any(struct{ f func() }{}))
		}
		if n := s.Node("n1").Cache.Stats().LoadStoreErrors - before; n != 2 {
			t.Errorf("%d failed stores, want 2", n)
		}
	}},
	{"loads of two types are separate", func(t *testing.T, s *fixture) {
		var callers sync.WaitGroup
		callers.Go(func() { wantLoad(t, openOn[productV1](t, s, "n1"), "k", loadValue(productV1{7}), productV1{7}) })
		synctest.Wait()
		callers.Go(func() {
			wantLoad(t, openOn[any](t, s, "n1"), "k", func(context.Context, string) (any, error) {
				time.Sleep(2 * queryTime)
				return "seven", nil
			}, any("seven"))
		})
		callers.Wait()
		wantResults(t, readStored(openOn[productV1](t, s, "n1"), "k"), "{7}")
	}},
	{"two releases do not overwrite each other's value forever", func(t *testing.T, s *fixture) {
		versions := make(map[imdgo.Version]bool)
		for range 5 {
			wantLoad(t, openOn[productV1](t, s, "n1"), "k", loadValue(productV1{7}), productV1{7})
			wantLoad(t, openOn[productV3](t, s, "n1"), "k", loadValue(productV3{"seven"}), productV3{"seven"})
			e, _ := openOn[productV1](t, s, "n1").GetEntry(ctx, "k")
			versions[e.Version] = true
		}
		if len(versions) > 2 {
			t.Errorf("the entry was written %d times", len(versions))
		}
	}},
	// A load reads the old row. The row changes, and the entry is removed on this node or on another.
	// Only the caller that started the load may get the old row. The others share a new load, whose row is stored.
	{"a value that was loaded before a removal is not stored after it", func(t *testing.T, s *fixture) {
		for name, remove := range map[string]func(m mapOf[string], c *imdgo.Cache) error{
			"Delete": func(m mapOf[string], _ *imdgo.Cache) error { return m.Delete(ctx, "k") },
			"Clear":  func(m mapOf[string], _ *imdgo.Cache) error { return m.Clear(ctx) },
			"Drop":   func(_ mapOf[string], c *imdgo.Cache) error { return c.Cluster().Drop(ctx, s.name) },
			"Set and Delete": func(m mapOf[string], _ *imdgo.Cache) error {
				return errors.Join(m.Set(ctx, "k", "of another writer"), m.Delete(ctx, "k"))
			},
			"Set of an entry that expires": func(m mapOf[string], _ *imdgo.Cache) error {
				defer time.Sleep(2 * time.Second)
				return m.Set(ctx, "k", "of another writer", imdgo.TTL(time.Millisecond))
			},
		} {
			for _, node := range threeNodes {
				s.name = name + " on " + node
				m, row := openOn[string](t, s, "n1"), newGatedSource("old")
				ok(t, m.Set(ctx, "other", "v")) // so that the partitions exist
				var callers sync.WaitGroup
				call := func(want string) { callers.Go(func() { wantLoad(t, m, "k", row.read, want) }) }
				callers.Go(func() { row.callOverlapping(t, m, "k") })
				settle()
				call("new")
				settle()
				row.row.Store("new")
				ok(t, remove(openOn[string](t, s, node), s.Node(node).Cache))
				settle() // until n1 has applied the removal
				call("new")
				call("new")
				settle()
				close(row.gate)
				callers.Wait()
				if n := row.reads.Load(); n != 2 {
					t.Errorf("%s: %d loads, want 2", s.name, n)
				}
				if stored := readStored(openOn[string](t, s, node), "k"); stored != "new" {
					t.Errorf("%s: %s is stored", s.name, stored)
				}
			}
		}
	}},
	{"an isolated node observes its own removals", func(t *testing.T, s *fixture) {
		m, row := openOn[string](t, s, "n1"), newGatedSource("old")
		var callers sync.WaitGroup
		call := func(get func(key string)) {
			for i := range 8 { // n1 replicates some of the partitions
				callers.Go(func() { get(fmt.Sprint(i)) })
			}
			time.Sleep(2 * time.Second) // until the loads run
		}
		call(func(key string) { row.callOverlapping(t, m, key) })
		row.row.Store("new")
		for i := range 8 {
			ok(t, m.Delete(ctx, fmt.Sprint(i)))
		}
		s.Isolate("n1")
		call(func(key string) { wantLoad(t, m, key, row.read, "new") })
		close(row.gate)
		callers.Wait()
	}},
	{"an isolated node returns loaded values promptly", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1")
		ok(t, m.Set(ctx, "k", 1))
		s.Isolate("n1")
		wantLoad(t, m, "first", loadValue(7), 7)
		time.Sleep(3 * time.Second) // until the node detects that it is isolated
		for i := range 8 {          // it replicates some of the partitions
			start := time.Now()
			wantLoad(t, m, fmt.Sprint(i), loadValue(7), 7)
			if took := time.Since(start); took > queryTime+2*maxStoreWait {
				t.Errorf("load %d took %v", i, took)
			}
		}
		s.name = "first used during the outage"
		wantLoad(t, openOn[int](t, s, "n1"), "k", loadValue(7), 7)
	}},
	{"Close and Leave cancel loads", func(t *testing.T, s *fixture) {
		for i, stop := range []func(string){s.Stop, s.Leave} {
			m, loading := openOn[int](t, s, "n3"), make(chan struct{})
			var calling sync.WaitGroup
			calling.Go(func() {
				_, err := m.GetOrLoad(ctx, "k", func(ctx context.Context, _ string) (int, error) {
					close(loading)
					<-ctx.Done()
					return 0, ctx.Err()
				})
				wantErr(t, err, context.Canceled, imdgo.ErrClosed) // the caller has not canceled anything
			})
			<-loading
			start := time.Now()
			stop("n3")
			calling.Wait()
			if took := time.Since(start); took > 2*time.Second {
				t.Errorf("%d: closing took %v: the context of the load was not canceled", i, took)
			}
			s.Start("n3")
			s.WaitReady()
		}
	}},
}

func abort(context.Context, string) (int, error) { panic(http.ErrAbortHandler) }
