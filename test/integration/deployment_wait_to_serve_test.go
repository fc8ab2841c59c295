package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// startBehindFirewall restarts an instance of a healthy cluster behind a firewall that drops its packets.
func startBehindFirewall(t *testing.T) *imdgo.Cache {
	c := imdgotest.NewCluster(t, 3)
	c.Stop("n1")
	c.Isolate("n1")
	t.Cleanup(c.Heal)
	return c.Start("n1").Cache
}

// Each case runs twice, in separate clusters, so that neither way of waiting helps the other.
func TestWaitToServeAgreesWithTheStartupProbe(t *testing.T) {
	t.Parallel()
	const never = 5 * time.Minute
	alone := func(t *testing.T) *imdgo.Cache {
		return imdgotest.NewCluster(t, 3, imdgotest.WithManualStart()).Start("n1").Cache
	}
	restarted := func(opts ...imdgo.Option) func(t *testing.T) *imdgo.Cache {
		return func(t *testing.T) *imdgo.Cache {
			c := imdgotest.NewCluster(t, 3)
			c.Stop("n1")
			t.Cleanup(func() { c.Kill("n1") })
			return c.Start("n1", opts...).Cache
		}
	}
	waits := map[string]func(*testing.T, *imdgo.Cache) (serves bool){
		"probe": func(_ *testing.T, cache *imdgo.Cache) bool {
			for start := time.Now(); time.Since(start) < never; {
				w := httptest.NewRecorder()
				admin.Handler(cache).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost/startupz", nil))
				if w.Code == http.StatusOK {
					return true
				}
			}
			return false
		},
		"WaitToServe": func(t *testing.T, cache *imdgo.Cache) bool {
			err := cache.WaitToServe(ctx)
			if err != nil && (errors.Is(err, imdgo.ErrNoLeader) || !errors.Is(err, imdgo.ErrTimeout)) {
				t.Errorf("got %v, want only ErrTimeout", err)
			}
			return err == nil
		},
	}
	for _, test := range []struct {
		name     string
		start    func(*testing.T) *imdgo.Cache
		sessions bool
		after    time.Duration
		isLong   bool
	}{
		{"healthy", restarted(), true, 0, false},
		{"alone", alone, false, 2 * time.Minute, false},
		{"alone with sessions", alone, true, 2 * time.Minute, true},
		{"behind a firewall", startBehindFirewall, false, 2 * time.Minute, true},
		{"behind a firewall with sessions", startBehindFirewall, true, never, true},
		{"wrong secret", restarted(imdgo.WithSecret("0123456789abcdef0123456789abcdef-another")), false, never, true},
	} {
		for name, wait := range waits {
			t.Run(fmt.Sprint(test.name, "/", name), func(t *testing.T) {
				if test.isLong {
					testtier.Long(t)
				}
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					cache := test.start(t)
					if test.sessions {
						open[string, int](t, cache, "sessions", imdgo.Authoritative())
					}
					start := time.Now()
					serves := wait(t, cache)
					took := time.Since(start)
					if serves != (test.after != never) || took < test.after || took > test.after+5*time.Second {
						t.Errorf("serves: %v, after %v; want a result after %v", serves, took, test.after)
					}
				})
			})
		}
	}
}

// After ErrNoLeader, a program may serve. After SIGTERM, it must not.
func TestCanceledWaitMatchesOnlyTheCancellation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cache := startBehindFirewall(t)
		for _, wait := range []func(context.Context) error{cache.WaitReady, cache.WaitToServe} {
			waiting, cancel := context.WithTimeout(ctx, 2*time.Minute)
			time.AfterFunc(7*time.Second, cancel)
			wantFasterThan(t, 7*time.Second, func() {
				err := wait(waiting)
				wantCanceled(t, err)
				if errors.Is(err, imdgo.ErrNoLeader) {
					t.Errorf("%v matches ErrNoLeader", err)
				}
			})
		}
	})
}
