package cachestore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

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

// openPair returns the stores of two followers. The reader's link to the leader is slow, so its replica is stale
// whenever a write commits.
func openPair(t *testing.T) (writer, reader *Store) {
	c := imdgotest.NewCluster(t, 3)
	followers := c.Followers()
	c.Delay(c.Leader().Name, followers[1].Name, 5*time.Millisecond)
	return open(t, followers[0]), open(t, followers[1])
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

func TestWritesOfACanceledRequestCountOnEveryInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, reader := openPair(t)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for _, remove := range []func() error{
			func() error { return writer.Delete(ctx, "k", "missing") },
			func() error { return writer.Invalidate(ctx, "k") },
			func() error { return writer.Clear(ctx) },
		} {
			for _, value := range []string{"first", "second"} {
				stored, err := writer.SetIfAbsent(ctx, "k", []byte(value), time.Hour)
				if err != nil || stored != (value == "first") {
					t.Fatalf("SetIfAbsent(%q) = %v, %v", value, stored, err)
				}
				wantValue(t, reader, "k", "first")
			}
			ok(t, writer.Set(ctx, "k", nil, time.Hour))
			wantValue(t, reader, "k", "")
			ok(t, remove())
			wantError(t, reader, "k", imdgo.ErrNotFound)
		}
	})
}

func TestEntriesExpireUnlessTheTTLIsZero(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, reader := openPair(t)
		ok(t, writer.Set(t.Context(), "lasting", []byte("v"), 0))
		ok(t, writer.Set(t.Context(), "brief", []byte("v"), time.Second))
		wantValue(t, reader, "brief", "v")
		time.Sleep(time.Second + time.Millisecond)
		wantError(t, reader, "brief", imdgo.ErrNotFound)
		wantValue(t, reader, "lasting", "v")
	})
}

func TestCallersOwnTheirBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, _ := openPair(t)
		written := []byte("v")
		ok(t, store.Set(t.Context(), "k", written, 0))
		read, err := store.Get(t.Context(), "k")
		ok(t, err)
		clear(written)
		clear(read)
		wantValue(t, store, "k", "v")
	})
}

// GetOrLoad distrusts all entries a minute after a crash. Get must not, or used tokens would be accepted again.
func TestUsedTokensSurviveACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tokens = 100
		c := imdgotest.NewCluster(t, 3)
		leader := c.Leader()
		writer, reader := open(t, leader, imdgo.NoEviction), open(t, c.Followers()[0], imdgo.NoEviction)
		for i := range tokens {
			ok(t, writer.Set(t.Context(), fmt.Sprint(i), []byte("used"), time.Hour))
		}
		wantAllUsed := func(s *Store) {
			for i := range tokens {
				wantValue(t, s, fmt.Sprint(i), "used")
			}
		}
		c.Kill(leader.Name)
		for range 130 {
			wantAllUsed(reader)
			time.Sleep(time.Second)
		}
		restarted := c.Start(leader.Name)
		c.WaitReady()
		wantAllUsed(open(t, restarted, imdgo.NoEviction))
	})
}

func TestAFloodEvictsNoToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := open(t, imdgotest.NewCluster(t, 1).Leader(), imdgo.NoEviction, imdgo.MaxBytes(100_000))
		err := store.Set(t.Context(), "token", []byte("used"), time.Hour)
		for i := 0; i < 200 && err == nil; i++ {
			err = store.Set(t.Context(), fmt.Sprint(i), make([]byte, 1000), time.Hour)
		}
		if !errors.Is(err, imdgo.ErrFull) {
			t.Errorf("got %v, want ErrFull", err)
		}
		wantValue(t, store, "token", "used")
	})
}

func TestIsolatedInstanceGetsErrorsInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		follower := c.Followers()[0]
		writer, isolated := open(t, c.Leader()), open(t, follower)
		ok(t, writer.Set(t.Context(), "row", []byte("old"), time.Hour))
		wantValue(t, isolated, "row", "old")
		c.Isolate(follower.Name)
		var writing sync.WaitGroup
		defer writing.Wait()
		writing.Go(func() {
			start := time.Now()
			err := isolated.Set(t.Context(), "other", nil, time.Hour)
			if took := time.Since(start); err == nil || took > timeout {
				t.Errorf("Set returned %v after %v, want an error within %v", err, took, timeout)
			}
		})
		time.Sleep(time.Millisecond) // in virtual time, its last contact may be at this very instant
		ok(t, writer.Set(t.Context(), "row", []byte("new"), time.Hour))
		ok(t, writer.Set(t.Context(), "token", []byte("used"), time.Hour))
		for _, key := range []string{"row", "token"} {
			start := time.Now()
			wantError(t, isolated, key, imdgo.ErrStale)
			if took := time.Since(start); took > timeout {
				t.Errorf("Get took %v, want at most %v", took, timeout)
			}
		}

		c.Heal()
		c.WaitReady()
		wantValue(t, isolated, "row", "new")
		wantValue(t, isolated, "token", "used")
	})
}

func TestInstanceThatHasNotJoinedReportsNoMiss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, open(t, c.Leader()).Set(t.Context(), "token", []byte("used"), time.Hour))
		name := c.Followers()[0].Name
		c.Isolate(name)
		store := open(t, c.Restart(name))
		wantError(t, store, "token", imdgo.ErrStale)

		c.Heal()
		c.WaitReady()
		wantValue(t, store, "token", "used")
	})
}

func TestGetOrLoadAndInvalidateWorkOnAnIsolatedInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		follower := c.Followers()[0]
		other, isolated := open(t, c.Leader()), open(t, follower)
		ok(t, other.Set(t.Context(), "row", []byte("old"), time.Hour))
		c.Isolate(follower.Name)
		ok(t, isolated.Invalidate(t.Context(), "row"))
		got, err := isolated.GetOrLoad(t.Context(), "row", time.Hour, func(context.Context, string) ([]byte, error) {
			return []byte("new"), nil
		})
		if err != nil || string(got) != "new" {
			t.Errorf("GetOrLoad = %q, %v, want new", got, err)
		}

		c.Heal()
		c.WaitReady()
		c.Stop(follower.Name) // waits for its pending invalidations
		wantError(t, other, "row", imdgo.ErrNotFound)
	})
}

func TestFailedSetRemovesTheOldValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, reader := openPair(t)
		ok(t, writer.Set(t.Context(), "row", []byte("old"), time.Hour))
		wantSetError(t, writer, "row", make([]byte, 2<<20), imdgo.ErrTooLarge)
		wantError(t, reader, "row", imdgo.ErrNotFound)
	})
}

func TestSetThatTimesOutRemovesTheOldValueAfterTheOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		follower := c.Followers()[0]
		other, isolated := open(t, c.Leader()), open(t, follower)
		ok(t, other.Set(t.Context(), "row", []byte("old"), time.Hour))
		c.Isolate(follower.Name)
		wantSetError(t, isolated, "row", []byte("new"), imdgo.ErrUnknownOutcome)
		wantError(t, isolated, "row", imdgo.ErrNotFound)

		c.Heal()
		c.WaitReady()
		c.Stop(follower.Name) // waits for its pending invalidations
		wantError(t, other, "row", imdgo.ErrNotFound)
	})
}

func TestFailedSetRemovesNoToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		instance, command := open(t, c.Leader(), imdgo.NoEviction), openCommand(t, c, imdgo.NoEviction)
		ok(t, instance.Set(t.Context(), "token", []byte("used"), time.Hour))
		wantSetError(t, instance, "token", make([]byte, 2<<20), imdgo.ErrTooLarge)
		wantSetError(t, command, "token", []byte("used"), errors.ErrUnsupported)
		wantValue(t, instance, "token", "used")
		wantError(t, command, "token", errors.ErrUnsupported)
	})
}

func TestWritesOfACommandRemoveTheOldValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := imdgotest.NewCluster(t, 3)
		follower := c.Followers()[0]
		c.Delay(c.Leader().Name, follower.Name, 5*time.Millisecond)
		instance, command := open(t, follower), openCommand(t, c)
		for _, write := range []func() error{
			func() error { return command.Set(ctx, "row", []byte("new"), time.Hour) },
			func() error { return command.Delete(ctx, "row") },
			func() error { return command.Invalidate(ctx, "row") },
			func() error { return command.Clear(ctx) },
		} {
			ok(t, instance.Set(ctx, "row", []byte("old"), time.Hour))
			ok(t, write())
			wantError(t, instance, "row", imdgo.ErrNotFound)
		}

		c.Isolate("command")
		wantSetError(t, command, "row", []byte("new"), imdgo.ErrTimeout)
	})
}
