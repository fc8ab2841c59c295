package cachestore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

func TestWritesOfACanceledRequestCountOnEveryInstance(t *testing.T) {
	forEachTopology(t, func(t *testing.T, writer, reader *Store) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for _, remove := range []func() error{
			func() error { return writer.Delete(ctx, "k", "missing") },
			func() error { return writer.Invalidate(ctx, "k") },
			func() error { return writer.Clear(ctx) },
			func() error { _, err := writer.GetAndDelete(ctx, "k"); return err },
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
		_, err := writer.Increment(ctx, "k", 1, time.Hour)
		ok(t, err)
		wantValue(t, reader, "k", "1")
	})
}

func TestEntriesExpireUnlessTheTTLIsZero(t *testing.T) {
	forEachTopology(t, func(t *testing.T, writer, reader *Store) {
		ok(t, writer.Set(t.Context(), "lasting", []byte("v"), 0))
		ok(t, writer.Set(t.Context(), "brief", []byte("v"), time.Second))
		wantValue(t, reader, "brief", "v")
		time.Sleep(time.Second + time.Millisecond)
		wantError(t, reader, "brief", imdgo.ErrNotFound)
		wantValue(t, reader, "lasting", "v")
	})
}

func TestTTLOptionReplacesATTLOfZero(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		ctx := t.Context()
		store := open(t, c.Leader(), imdgo.TTL(time.Hour), imdgo.TTL(time.Second))
		ok(t, store.Set(ctx, "own", []byte("v"), time.Minute))
		ok(t, store.Set(ctx, "set", nil, 0))
		_, err := store.SetIfAbsent(ctx, "claimed", nil, 0)
		ok(t, err)
		_, err = store.Increment(ctx, "counted", 1, 0)
		ok(t, err)
		_, err = store.GetOrLoad(ctx, "loaded", 0, func(context.Context, string) ([]byte, error) { return nil, nil })
		ok(t, err)
		wantValue(t, store, "set", "")
		time.Sleep(time.Second + time.Millisecond)
		for _, key := range []string{"set", "claimed", "counted", "loaded"} {
			wantError(t, store, key, imdgo.ErrNotFound)
		}
		wantValue(t, store, "own", "v")
	})
}

func TestCallersOwnTheirBytes(t *testing.T) {
	forEachTopology(t, func(t *testing.T, store, _ *Store) {
		written := []byte("v")
		ok(t, store.Set(t.Context(), "k", written, 0))
		read, err := store.Get(t.Context(), "k")
		ok(t, err)
		clear(written)
		clear(read)
		wantValue(t, store, "k", "v")
	})
}

func TestFailedSetRemovesTheOldValue(t *testing.T) {
	forEachTopology(t, func(t *testing.T, writer, reader *Store) {
		ok(t, writer.Set(t.Context(), "row", []byte("old"), time.Hour))
		wantSetError(t, writer, "row", make([]byte, 2<<20), imdgo.ErrTooLarge)
		wantError(t, reader, "row", imdgo.ErrNotFound)
	})
}

func TestAMissCountsOnce(t *testing.T) {
	forEachTopology(t, func(t *testing.T, store, _ *Store) {
		ok(t, store.cache.WaitReady(t.Context()))
		wantError(t, store, "k", imdgo.ErrNotFound)
		if stats := store.cache.Stats(); stats.Misses != 1 || stats.Hits != 0 {
			t.Errorf("got %d misses and %d hits, want one miss", stats.Misses, stats.Hits)
		}
	})
}

// A read misses on an instance that is joining, and the instance is readable by the time that the store checks.
func TestAMissFromBeforeTheJoinIsNotTrusted(t *testing.T) {
	forEachTopology(t, func(t *testing.T, writer, reader *Store) {
		ok(t, writer.Set(t.Context(), "k", []byte("v"), 0))
		if reader.isMissing("k") || !reader.isMissing("other") {
			t.Error("isMissing does not look the key up again")
		}
	})
}

func TestAFloodEvictsNoToken(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		store := open(t, c.Leader(), imdgo.Authoritative(), imdgo.MaxBytes(100_000))
		err := store.Set(t.Context(), "token", []byte("used"), time.Hour)
		for i := 0; i < 200 && err == nil; i++ {
			err = store.Set(t.Context(), fmt.Sprint(i), make([]byte, 1000), time.Hour)
		}
		if !errors.Is(err, imdgo.ErrFull) {
			t.Errorf("got %v, want ErrFull", err)
		}
		wantSetError(t, store, "token", make([]byte, 10_000), imdgo.ErrFull)
		wantValue(t, store, "token", "used")
	})
}

func TestAddingAuthoritativeKeepsTheEntries(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		ok(t, open(t, c.Leader()).Set(t.Context(), "token", []byte("used"), time.Hour))
		wantValue(t, open(t, c.Leader(), imdgo.Authoritative()), "token", "used")
	})
}

func TestNewChecksItsOptions(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		for _, opt := range []imdgo.MapOption{nil, imdgo.MaxIdle(time.Hour), imdgo.MaxEntries(0)} {
			if _, err := New(c.Leader().Cache, "cache", opt); !errors.Is(err, imdgo.ErrInvalid) {
				t.Errorf("New with %T = %v, want ErrInvalid", opt, err)
			}
		}
		open(t, c.Leader(), imdgo.TagsFunc(func(string, []byte) []string { return nil })) // == panics on a func
	})
}

func TestIncrementCountsInDecimalText(t *testing.T) {
	forEachTopology(t, func(t *testing.T, writer, reader *Store) {
		wantSum(t, writer, "n", 5, 0, 5)
		wantValue(t, reader, "n", "5")
		wantSum(t, reader, "n", -15, 0, -10)
		wantValue(t, writer, "n", "-10")
		ok(t, writer.Set(t.Context(), "n", []byte("41"), 0))
		wantSum(t, reader, "n", 1, 0, 42)
		wantSum(t, writer, "n", 0, 0, 42)

		wantSum(t, writer, "zero", 0, 0, 0)
		wantValue(t, reader, "zero", "0")
		wantSum(t, writer, "limits", math.MinInt64, 0, math.MinInt64)
		wantSum(t, writer, "limits", math.MaxInt64, 0, -1)
		wantSum(t, writer, "limits", math.MinInt64+1, 0, math.MinInt64)
		wantSum(t, writer, "zero", math.MaxInt64, 0, math.MaxInt64)
	})
}

func TestFailedIncrementChangesNothing(t *testing.T) {
	forEachTopology(t, func(t *testing.T, writer, reader *Store) {
		check := func(text string, delta int64, ttl time.Duration, want error) {
			t.Helper()
			ok(t, writer.Set(t.Context(), "n", []byte(text), 0))
			if sum, err := writer.Increment(t.Context(), "n", delta, ttl); sum != 0 || !errors.Is(err, want) {
				t.Errorf("Increment of %q by %d = %d, %v, want %v", text, delta, sum, err, want)
			}
			wantValue(t, reader, "n", text)
		}
		for _, text := range []string{"", "tea", "1.0", "1e3", "0x1", "+1", "01", "-0", " 1", "1\n", `"1"`,
			"9223372036854775808"} {
			check(text, 1, 0, imdgo.ErrMapMismatch)
		}
		check("9223372036854775807", 1, 0, imdgo.ErrInvalid)
		check("1", math.MaxInt64, 0, imdgo.ErrInvalid)
		check("-9223372036854775808", -1, 0, imdgo.ErrInvalid)
		check("-1", math.MinInt64, 0, imdgo.ErrInvalid)
		check("1", 1, -time.Second, imdgo.ErrInvalid)
	})
}

func TestIncrementKeepsTheExpiry(t *testing.T) {
	forEachTopology(t, func(t *testing.T, writer, reader *Store) {
		wantSum(t, writer, "window", 1, 2*time.Second, 1)
		wantSum(t, writer, "lasting", 1, 0, 1)
		time.Sleep(time.Second)
		wantSum(t, reader, "window", 1, time.Hour, 2)
		wantSum(t, reader, "window", 1, 0, 3)
		wantSum(t, reader, "lasting", 1, time.Second/2, 2)
		time.Sleep(time.Second + time.Millisecond)
		wantError(t, reader, "window", imdgo.ErrNotFound)
		wantSum(t, reader, "window", 1, time.Second, 1)
		wantValue(t, reader, "lasting", "2")
	})
}

func TestConcurrentIncrementsReturnEachSumOnce(t *testing.T) {
	forEachTopology(t, func(t *testing.T, a, b *Store) {
		const callers, calls = 20, 10
		sums := make([]int64, callers*calls)
		var wg sync.WaitGroup
		for caller := range callers {
			store := []*Store{a, b}[caller%2]
			wg.Go(func() {
				for call := range calls {
					sum, err := store.Increment(t.Context(), "n", 1, time.Hour)
					if err != nil {
						t.Error(err)
					}
					sums[caller*calls+call] = sum
				}
			})
		}
		wg.Wait()
		slices.Sort(sums)
		for i, sum := range sums {
			if sum != int64(i+1) {
				t.Fatalf("got the sums %v, want 1 to %d", sums, len(sums))
			}
		}
		wantValue(t, b, "n", fmt.Sprint(len(sums)))
	})
}

func TestConcurrentGetAndDeleteReturnsTheValueOnce(t *testing.T) {
	forEachTopology(t, func(t *testing.T, a, b *Store) {
		for _, value := range []string{"Ada", ""} {
			ok(t, a.Set(t.Context(), "token", []byte(value), time.Hour))
			var winners atomic.Int32
			var wg sync.WaitGroup
			for _, store := range slices.Repeat([]*Store{a, b}, 10) {
				wg.Go(func() {
					got, err := store.GetAndDelete(t.Context(), "token")
					if err == nil && string(got) == value {
						winners.Add(1)
					} else if got != nil || !errors.Is(err, imdgo.ErrNotFound) {
						t.Errorf("GetAndDelete = %q, %v", got, err)
					}
				})
			}
			wg.Wait()
			if n := winners.Load(); n != 1 {
				t.Errorf("%d callers got %q, want 1", n, value)
			}
			wantError(t, b, "token", imdgo.ErrNotFound)
		}
	})
}

func TestWritesOfACommandRemoveTheOldValue(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		ctx := t.Context()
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

func TestACommandWaitsAsLongAsItsCallerAllows(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		instance, command := open(t, c.Leader()), openCommand(t, c)
		withDeadline, cancel := context.WithTimeout(t.Context(), time.Minute)
		cancel()
		for outage, ctx := range map[time.Duration]context.Context{
			5 * time.Second:  t.Context(), // within the default of WithTimeout
			30 * time.Second: withDeadline,
		} {
			ok(t, instance.Set(t.Context(), "row", []byte("old"), time.Hour))
			c.Isolate("command")
			time.AfterFunc(outage, c.Heal)
			ok(t, command.Delete(ctx, "row"))
			wantError(t, instance, "row", imdgo.ErrNotFound)
		}
	})
}

func TestACommandCannotRead(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		ctx := t.Context()
		instance, command := open(t, c.Leader()), openCommand(t, c)
		ok(t, instance.Set(ctx, "n", []byte("1"), time.Hour))
		_, getErr := command.Get(ctx, "n")
		_, setErr := command.SetIfAbsent(ctx, "n", nil, time.Hour)
		_, incrementErr := command.Increment(ctx, "n", 1, time.Hour)
		_, deleteErr := command.GetAndDelete(ctx, "n")
		for i, err := range []error{getErr, setErr, incrementErr, deleteErr} {
			if !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("call %d returned %v, want ErrUnsupported", i, err)
			}
		}
		wantLoad(t, command, "n", "2")
		wantValue(t, instance, "n", "1")
	})
}

func TestFailedSetRemovesNoToken(t *testing.T) {
	for name, opt := range authoritativeOptions {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
				instance, command := open(t, c.Leader(), opt), openCommand(t, c, opt)
				ok(t, instance.Set(t.Context(), "token", []byte("used"), time.Hour))
				wantSetError(t, instance, "token", make([]byte, 2<<20), imdgo.ErrTooLarge)
				wantSetError(t, command, "token", []byte("used"), errors.ErrUnsupported)
				wantValue(t, instance, "token", "used")
				wantError(t, command, "token", errors.ErrUnsupported)

				ok(t, command.Delete(t.Context(), "token"))
				wantError(t, instance, "token", imdgo.ErrNotFound)
			})
		})
	}
}

// Other caches take -1 for "keep the TTL" or "no expiry".
func TestNegativeTTLChangesNothing(t *testing.T) {
	forEachTopology(t, func(t *testing.T, writer, reader *Store) {
		ok(t, writer.Set(t.Context(), "row", []byte("old"), time.Hour))
		if err := writer.Set(t.Context(), "row", []byte("new"), -1); !errors.Is(err, imdgo.ErrInvalid) {
			t.Errorf("Set = %v, want ErrInvalid", err)
		}
		wantValue(t, reader, "row", "old")
	})
}

func TestAnotherSchemaVersionIsAMissUnlessTheMapIsAuthoritative(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		ok(t, open(t, c.Leader()).Set(t.Context(), "k", []byte("v"), 0))
		wantError(t, open(t, c.Leader(), imdgo.SchemaVersion(2)), "k", imdgo.ErrNotFound)
		wantError(t, open(t, c.Leader(), imdgo.SchemaVersion(2), imdgo.Authoritative()), "k", imdgo.ErrMapMismatch)
	})
}
