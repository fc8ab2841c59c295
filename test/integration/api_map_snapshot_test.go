package integration

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// SetMany repeatedly stores one number under 1000 keys. On every node, each snapshot holds a single number
// under all keys, even though iteration is slow. Iterating with All sees several numbers.
func TestSnapshotIsPointInTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const keys = 1000
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(64<<20)))
		writer := mapOn[int](t, c, c.Leader().Name, "m")
		write := func(n int) {
			values := map[string]int{}
			for i := range keys {
				values[fmt.Sprint(i)] = n
			}
			ok(t, writer.SetMany(ctx, values))
		}
		write(0)
		ok(t, c.Converged(ctx))
		var stop, mixed atomic.Bool
		var tasks sync.WaitGroup
		tasks.Go(func() {
			for n := 1; !stop.Load(); n++ {
				write(n)
				time.Sleep(time.Millisecond)
			}
		})
		for i, n := range c.Nodes() {
			m := mapOn[int](t, c, n.Name, "m")
			consistency := []imdgo.ReadOption{imdgo.Eventual, imdgo.Linearizable, imdgo.MaxStaleness(time.Second)}[i]
			tasks.Go(func() {
				for range 5 {
					seen := map[int]int{}
					for item, err := range m.Snapshot(ctx, consistency) {
						ok(t, err)
						seen[item.Value]++
						if len(seen) == 1 && seen[item.Value]%100 == 0 {
							time.Sleep(2 * time.Millisecond)
						}
					}
					if len(seen) != 1 {
						t.Errorf("a snapshot on %s has the values %v, want one", n.Name, seen)
					}
					for _, count := range seen {
						if count != keys {
							t.Errorf("a snapshot on %s has %d entries, want %d", n.Name, count, keys)
						}
					}
					first, at := -1, 0
					for _, v := range m.All() {
						at++
						if at%100 == 0 {
							time.Sleep(2 * time.Millisecond)
						}
						if first == -1 {
							first = v
						} else if v != first {
							mixed.Store(true)
						}
					}
				}
			})
		}
		time.Sleep(200 * time.Millisecond)
		stop.Store(true)
		tasks.Wait()
		if !mixed.Load() {
			t.Error("no loop over All has seen two values, so the test proves nothing")
		}
	})
}

// A snapshot contains the entries that existed when it started, even if they are then deleted, cleared or
// expired.
func TestSnapshotKeepsEntriesRemovedLater(t *testing.T) {
	t.Parallel()
	for how, remove := range map[string]func(m *imdgo.Map[string, int]) error{
		"deleted": func(m *imdgo.Map[string, int]) error { return m.Delete(ctx, "a", "b", "c") },
		"cleared": func(m *imdgo.Map[string, int]) error { return m.Clear(ctx) },
		"expired": func(*imdgo.Map[string, int]) error { time.Sleep(time.Minute); return nil },
	} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newSingleNode(t)
				m := open[string, int](t, c, "m")
				ok(t, m.SetMany(ctx, map[string]int{"a": 1, "b": 2, "c": 3}, imdgo.TTL(30*time.Second)))
				sum := 0
				for item, err := range m.Snapshot(ctx) {
					ok(t, err)
					if sum == 0 {
						ok(t, remove(m))
						ok(t, m.Set(ctx, "new", 100))
					}
					sum += item.Value
				}
				if sum != 6 {
					t.Errorf("the values in the snapshot add up to %d, want 6", sum)
				}
			})
		})
	}
}

func TestSnapshotYieldsErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSingleNode(t, imdgo.WithMemoryBytes(8<<20))
		m := open[string, []byte](t, c, "m")
		fill := func() {
			for i := range 200 {
				ok(t, m.Set(ctx, fmt.Sprint(i), make([]byte, 10_000)))
			}
		}
		fill()
		canceled, cancel := context.WithCancel(ctx)
		for name, test := range map[string]struct {
			ctx    context.Context
			during func()
			want   error
		}{
			"too many writes": {ctx, fill, imdgo.ErrAborted},
			"canceled":        {canceled, cancel, context.Canceled},
		} {
			var got error
			items := 0
			for _, err := range m.Snapshot(test.ctx) {
				got = err
				if err == nil {
					items++
					if items == 1 {
						test.during()
					}
				}
			}
			t.Log(name, items, got)
			wantErr(t, got, test.want)
			if items == 0 || items == 200 {
				t.Errorf("%s: the loop had %d of 200 entries before the error", name, items)
			}
		}
		for _, err := range m.Snapshot(ctx) {
			ok(t, err)
			break
		}
		if s := c.Stats(); s.UsedBytes > s.BudgetBytes {
			t.Errorf("%d of %d bytes are accounted for", s.UsedBytes, s.BudgetBytes)
		}
		ok(t, c.Close())
		for _, err := range m.Snapshot(ctx) {
			wantErr(t, err, imdgo.ErrClosed)
		}
	})
}
