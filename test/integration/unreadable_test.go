package integration

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// Two releases of a service, which store different types in the same map.
type (
	oldRelease struct{ N int }
	newRelease struct{ N string }
)

func TestEntryOfAnotherTypeIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log lockedBuffer
		c := alone(t, imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		old, m := open[string, oldRelease](t, c, "orders"), open[string, newRelease](t, c, "orders")
		ok(t, old.Set(ctx, "k", oldRelease{7}, imdgo.TTL(time.Hour)))
		before := c.Stats()
		if v, found := m.Get("k"); found {
			t.Errorf("Get returned %v", v)
		}
		e, err := m.GetEntry(ctx, "k")
		wants(t, err, imdgo.ErrMapMismatch)
		if s := c.Stats(); s.Hits != before.Hits || s.Misses != before.Misses+2 {
			t.Errorf("%d hits and %d misses, want 0 and 2", s.Hits-before.Hits, s.Misses-before.Misses)
		}
		if ttl, found := m.TTL("k"); found {
			t.Errorf("TTL returned %v", ttl)
		}
		for k, v := range m.All() {
			t.Errorf("All returned %s: %v", k, v)
		}
		// The entry takes up memory, and may be another node's lock.
		now, stored, err := m.SetIfAbsent(ctx, "k", newRelease{"of SetIfAbsent"})
		if m.Len() != 1 || stored || now == 0 || now != e.Version || err != nil {
			t.Errorf("Len %d, SetIfAbsent %v, %v, %v, GetEntry has version %d", m.Len(), now, stored, err, e.Version)
		}
		loads := 0
		for range 3 {
			v, err := m.GetOrLoad(ctx, "k", func(context.Context, string) (newRelease, error) {
				loads++
				return newRelease{"loaded"}, nil
			})
			if v.N != "loaded" || err != nil {
				t.Errorf("GetOrLoad returned %v, %v", v, err)
			}
		}
		if loads != 1 {
			t.Errorf("%d loads, want 1", loads)
		}
		warnings := log.count("map=orders type=integration.newRelease")
		time.Sleep(time.Minute)
		ok(t, old.Set(ctx, "k", oldRelease{7}))
		m.Get("k")
		m.Get("k")
		if again := log.count("map=orders type=integration.newRelease"); warnings != 1 || again != 2 {
			t.Errorf("%d warnings in the first minute, %d after the second:\n%s", warnings, again, log.String())
		}
	})
}

// Two releases run side by side during a deployment. The newer one wins, whichever loads first. The
// older one loads on each call, and does not overwrite the entry again and again.
func TestTwoReleasesDoNotOverwriteEachOther(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, first := range []string{"n1", "n2"} {
		t.Run(first+" loads first", func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				time.Sleep(time.Minute)
				c.Restart("n2") // with the new release
				c.WaitReady()
				old, m := table[oldRelease](t, c, "n1", "orders"), table[newRelease](t, c, "n2", "orders")
				loadOld := func() {
					v, err := old.GetOrLoad(ctx, "k", func(context.Context, string) (oldRelease, error) {
						return oldRelease{7}, nil
					})
					if v.N != 7 || err != nil {
						t.Error(v, err)
					}
					settle()
				}
				if first == "n1" {
					loadOld()
				}
				versions := make(map[imdgo.Version]bool)
				for range 20 {
					v, err := m.GetOrLoad(ctx, "k", func(context.Context, string) (newRelease, error) {
						return newRelease{"seven"}, nil
					})
					if v.N != "seven" || err != nil {
						t.Error(v, err)
					}
					settle()
					loadOld()
					e, _ := m.GetEntry(ctx, "k")
					versions[e.Version] = true
				}
				if len(versions) > 2 {
					t.Errorf("the entry was overwritten %d times", len(versions))
				}
				c.Restart("n1") // with the new release, too
				c.WaitReady()
				if v, found := table[newRelease](t, c, "n1", "orders").Get("k"); v.N != "seven" || !found {
					t.Errorf("after the deployment, Get returns %v, %v", v, found)
				}
			})
		})
	}
}
