package main

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

func passes(h http.Handler, probe string) bool {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, probe, nil))
	return w.Code == http.StatusOK
}

// wantOutOfService probes an instance for the duration d.
func wantOutOfService(t *testing.T, h http.Handler, d time.Duration) {
	t.Helper()
	for start := time.Now(); time.Since(start) < d; {
		if passes(h, "/startupz") || passes(h, "/readyz") {
			t.Fatalf("a probe passed after %v, want none within %v", time.Since(start), d)
		}
	}
}

func wantInService(t *testing.T, h http.Handler) {
	t.Helper()
	for _, probe := range []string{"/startupz", "/readyz", "/livez"} {
		if !passes(h, probe) {
			t.Errorf("%s fails", probe)
		}
	}
}

func TestReadyInstanceStaysInServiceWithoutAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		h := newHandler(c.Node("n1").Cache, nil)
		wantInService(t, h)
		c.Kill("n2")
		c.Kill("n3")
		wantInService(t, h)
		c.Kill("n1")
	})
}

func TestInstanceWithoutALeaderServesAfterTwoMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
		h := newHandler(c.Start("n1").Cache, nil)
		defer c.Kill("n1")
		wantOutOfService(t, h, 116*time.Second)
		time.Sleep(4 * time.Second)
		wantInService(t, h)
	})
}

func TestRejectedInstanceStaysOutOfService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3,
			imdgotest.WithCacheOptions(imdgo.WithSecret("the secret of the tests, which protects nothing")))
		h := newHandler(c.Start("new", imdgo.WithSecret("another secret, which protects nothing either")).Cache, nil)
		defer c.Kill("new")
		wantOutOfService(t, h, 130*time.Second)

		// The two minutes start once nothing indicates a leader.
		c.Isolate("new")
		wantOutOfService(t, h, 2*time.Minute)
		time.Sleep(10 * time.Second)
		wantInService(t, h)
	})
}
