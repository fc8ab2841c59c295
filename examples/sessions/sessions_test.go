package main

import (
	"errors"
	"flag"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

var users = flag.Int("users", 5_000, "the `number` of sessions on five instances")

// Users stay logged in when any of the five instances dies.
func TestFiveInstances(t *testing.T) {
	testtier.Standard(t)
	c := imdgotest.NewCluster(t, 5, imdgotest.WithLoopback(),
		imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(512<<20), imdgo.WithPartitionedMemoryPercent(100)))
	service := func(node string) *sessions {
		s, err := newSessions(c.Node(node).Cache)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	first := service("n1")
	createSessions(t, first, *users)
	c.WaitReady()

	start := time.Now()
	c.Kill("n5")
	last := service("n2")
	for i := range 1000 {
		user := i * (*users / 1000)
		if s, err := last.find(t.Context(), fmt.Sprint("token-", user)); err != nil ||
			s.User != fmt.Sprint("user-", user) {
			t.Fatalf("after killing an instance, the session of user-%d is %+v, %v", user, s, err)
		}
	}
	t.Logf("killed one instance, and found the sessions of 1000 users in %v", time.Since(start).Round(time.Millisecond))
	c.WaitReady()
	if n, err := first.byToken.Len(t.Context()); n != *users || err != nil {
		t.Errorf("%d sessions, %v, want %d", n, err, *users)
	}
	for _, n := range c.Nodes() {
		s := n.Cache.Stats()
		t.Logf("%s: %d entries, %d KiB of %d KiB", n.Name, s.Entries, s.UsedBytes>>10, s.BudgetBytes>>10)
	}
}

// createSessions stores one session for each of n users.
func createSessions(t *testing.T, s *sessions, n int) {
	t.Helper()
	start := time.Now()
	batch := map[string]Session{}
	for i := range n {
		batch[fmt.Sprint("token-", i)] = Session{User: fmt.Sprint("user-", i), Since: start, Cart: []string{"tea"}}
		if len(batch) == 5000 || i == n-1 {
			if err := s.byToken.SetMany(t.Context(), batch); err != nil {
				t.Fatal(err)
			}
			clear(batch)
		}
		if (i+1)%200_000 == 0 {
			t.Logf("%d sessions after %v", i+1, time.Since(start).Round(time.Millisecond))
		}
	}
}

// A session expires half an hour after the last request, not after the login.
func TestSessionsExpire(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		cache, err := imdgo.New()
		if err != nil {
			t.Fatal(err)
		}
		defer cache.Close()
		s, err := newSessions(cache)
		if err != nil {
			t.Fatal(err)
		}
		token, err := s.logIn(t.Context(), "ada")
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			time.Sleep(lifetime)
			if _, err := s.find(t.Context(), token); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(lifetime*4/3 + time.Minute)
		if _, err := s.find(t.Context(), token); !errors.Is(err, errLoggedOut) {
			t.Errorf("after %v without a request: %v, want %v", lifetime*4/3, err, errLoggedOut)
		}
	})
}

// A browser logs in, fills its cart, and logs out.
func TestHTTP(t *testing.T) {
	cache, err := imdgo.New()
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	s, err := newSessions(cache)
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(newHandler(cache, s))
	defer server.Close()
	jar, _ := cookiejar.New(nil) // never fails
	browser := server.Client()
	browser.Jar = jar
	for _, step := range []struct {
		method, path string
		status       int
		body         string
	}{
		{"GET", "/startupz", 200, "ok"},
		{"GET", "/cart", 401, "log in first"},
		{"POST", "/login/" + strings.Repeat("a", maxNameBytes+1), 400, "too long"},
		{"POST", "/login/ada", 200, "welcome"},
		{"POST", "/cart/" + strings.Repeat("a", maxNameBytes+1), 400, "too long"},
		{"POST", "/cart/tea", 200, `"cart":["tea"]`},
		{"POST", "/cart/milk", 200, `"cart":["tea","milk"]`},
		{"GET", "/cart", 200, `"user":"ada"`},
		{"POST", "/logout", 200, "bye"},
		{"GET", "/cart", 401, "log in first"},
	} {
		request, err := http.NewRequestWithContext(t.Context(), step.method, server.URL+step.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		response, err := browser.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		var body strings.Builder
		err = response.Write(&body)
		response.Body.Close()
		if response.StatusCode != step.status || !strings.Contains(body.String(), step.body) || err != nil {
			t.Errorf("%s %s: %d %q, %v, want %d %q", step.method, step.path, response.StatusCode, body.String(), err,
				step.status, step.body)
		}
	}
}

// A user's next request may reach another instance before the session has been applied there.
func TestLoginIsFoundOnEveryInstance(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		var services []*sessions
		for _, n := range c.Nodes() {
			s, err := newSessions(n.Cache)
			if err != nil {
				t.Fatal(err)
			}
			services = append(services, s)
		}
		c.Delay("n1", "n2", 5*time.Millisecond)
		c.Delay("n2", "n3", 5*time.Millisecond)
		for i := range 30 {
			token, err := services[i%3].logIn(t.Context(), "ada")
			if err != nil {
				t.Fatal(err)
			}
			if _, err := services[(i+1)%3].find(t.Context(), token); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// An earlier release has stored the user under another name, or as another type.
func TestUnreadableSessionAsksForALogin(t *testing.T) {
	cache, err := imdgo.New()
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	s, err := newSessions(cache)
	if err != nil {
		t.Fatal(err)
	}
	earlier, err := imdgo.OpenPartitionedMap[string, any](cache, "sessions")
	if err != nil {
		t.Fatal(err)
	}
	for _, session := range []map[string]any{{"Name": "ada"}, {"User": 7}} {
		if err := earlier.Set(t.Context(), "token", session); err != nil {
			t.Fatal(err)
		}
		_, findErr := s.find(t.Context(), "token")
		_, buyErr := s.buy(t.Context(), "token", "tea")
		if !errors.Is(findErr, errLoggedOut) || !errors.Is(buyErr, errLoggedOut) {
			t.Errorf("%v: find returned %v, and buy %v; want %v", session, findErr, buyErr, errLoggedOut)
		}
	}
}
