package cachestore

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// runCluster runs a test with a cluster of n instances, in virtual time.
func runCluster(t *testing.T, n int, test func(t *testing.T, c *imdgotest.Cluster)) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) { test(t, imdgotest.NewCluster(t, n)) })
}

// forEachTopology runs a test with one instance, which is both writer and reader, and with two followers among three.
// There, the reader's link to the leader is slow, so its replica is stale whenever a write commits.
func forEachTopology(t *testing.T, test func(t *testing.T, writer, reader *Store)) {
	t.Run("one instance", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			cache, err := imdgo.New(imdgo.WithLogger(slog.New(slog.DiscardHandler)))
			ok(t, err)
			defer cache.Close()
			store, err := New(cache, "cache")
			ok(t, err)
			test(t, store, store)
		})
	})
	t.Run("three instances", func(t *testing.T) {
		runCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
			followers := c.Followers()
			c.Delay(c.Leader().Name, followers[1].Name, 5*time.Millisecond)
			test(t, open(t, followers[0]), open(t, followers[1]))
		})
	})
}

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, node *imdgotest.Node, opts ...imdgo.MapOption) *Store {
	t.Helper()
	store, err := New(node.Cache, "cache", opts...)
	ok(t, err)
	return store
}

// openCommand returns the store of a client of the leader, on a host named "command".
func openCommand(t *testing.T, c *imdgotest.Cluster, opts ...imdgo.MapOption) *Store {
	t.Helper()
	cache, err := imdgo.New(imdgo.WithClientMode(), imdgo.WithMembers(c.Leader().Name),
		imdgo.WithNetwork(c.Net().Node("command")))
	ok(t, err)
	t.Cleanup(func() { ok(t, cache.Close()) })
	store, err := New(cache, "cache", opts...)
	ok(t, err)
	return store
}

func wantSetError(t *testing.T, s *Store, key string, value []byte, want error) {
	t.Helper()
	err := s.Set(t.Context(), key, value, time.Hour)
	if !errors.Is(err, want) {
		t.Fatalf("Set(%q) = %v, want %v", key, err, want)
	}
}

func wantValue(t *testing.T, s *Store, key, want string) {
	t.Helper()
	if got, err := s.Get(t.Context(), key); err != nil || string(got) != want {
		t.Fatalf("Get(%q) = %q, %v, want %q", key, got, err, want)
	}
}

func wantError(t *testing.T, s *Store, key string, want error) {
	t.Helper()
	if got, err := s.Get(t.Context(), key); !errors.Is(err, want) {
		t.Fatalf("Get(%q) = %q, %v, want %v", key, got, err, want)
	}
}

func wantSum(t *testing.T, s *Store, key string, delta int64, ttl time.Duration, want int64) {
	t.Helper()
	if got, err := s.Increment(t.Context(), key, delta, ttl); err != nil || got != want {
		t.Fatalf("Increment(%q, %d) = %d, %v, want %d", key, delta, got, err, want)
	}
}

// wantLoad checks that GetOrLoad returns the result of its query.
func wantLoad(t *testing.T, s *Store, key, row string) {
	t.Helper()
	query := func(context.Context, string) ([]byte, error) { return []byte(row), nil }
	if got, err := s.GetOrLoad(t.Context(), key, time.Hour, query); err != nil || string(got) != row {
		t.Fatalf("GetOrLoad(%q) = %q, %v, want %q", key, got, err, row)
	}
}

// wantFailure checks that a call fails in time, and that its error is not a miss.
func wantFailure(t *testing.T, name string, call func() error) {
	t.Helper()
	start := time.Now()
	err := call()
	if took := time.Since(start); err == nil || errors.Is(err, imdgo.ErrNotFound) || took > timeout {
		t.Fatalf("%s returned %v after %v, want a failure within %v", name, err, took, timeout)
	}
}

// authoritativeOptions holds the options with which a store keeps the only copy of its values.
var authoritativeOptions = map[string]imdgo.MapOption{
	"Authoritative": imdgo.Authoritative(),
	"NoEviction":    imdgo.NoEviction,
}
