package cachestore

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// forEachCrash runs a test in a cluster of n instances, once for a crash of the leader, and once for one of a follower.
// The test kills the victim.
func forEachCrash(t *testing.T, n int,
	test func(t *testing.T, c *imdgotest.Cluster, victim, survivor *imdgotest.Node)) {
	for _, role := range []string{"leader", "follower"} {
		t.Run(role+" crashes", func(t *testing.T) {
			runCluster(t, n, func(t *testing.T, c *imdgotest.Cluster) {
				victim, survivor := c.Leader(), c.Followers()[0]
				if role == "follower" {
					victim, survivor = survivor, victim
				}
				test(t, c, victim, survivor)
				if nodes := c.Nodes(); len(nodes) == 1 {
					c.Kill(nodes[0].Name) // it cannot converge alone
				}
			})
		})
	}
}

// pageKeys are the keys that a page of the service reads.
var pageKeys = []string{"0", "1", "2", "3", "4", "5", "6", "7", "8", "9"}

func fill(t *testing.T, s *Store) {
	t.Helper()
	for _, key := range pageKeys {
		ok(t, s.Set(t.Context(), key, []byte("row"), time.Hour))
	}
}

// wantPage checks that a store has the values of fill, and no other, and that it tells so without waiting.
func wantPage(t *testing.T, s *Store) {
	t.Helper()
	start := time.Now()
	for _, key := range pageKeys {
		wantValue(t, s, key, "row")
	}
	wantError(t, s, "missing", imdgo.ErrNotFound)
	if took := time.Since(start); took != 0 {
		t.Fatalf("the page took %v", took)
	}
}

func TestSurvivorOfTwoKeepsServingItsEntries(t *testing.T) {
	forEachCrash(t, 2, func(t *testing.T, c *imdgotest.Cluster, victim, survivor *imdgotest.Node) {
		store := open(t, survivor)
		tokens, err := New(survivor.Cache, "tokens", imdgo.Authoritative())
		ok(t, err)
		fill(t, store)
		fill(t, tokens)
		c.Kill(victim.Name)
		for range 120 {
			wantPage(t, store)
			wantPage(t, tokens)
			time.Sleep(time.Second)
		}

		restarted := c.Start(victim.Name)
		for range 1000 { // the survivor recovers the cluster meanwhile
			wantValue(t, store, "0", "row")
			wantValue(t, tokens, "0", "row")
			time.Sleep(10 * time.Millisecond)
		}
		c.WaitReady()
		wantPage(t, store)
		wantPage(t, tokens)
		wantPage(t, open(t, restarted))
		wantSum(t, store, "n", 1, 0, 1)
	})
}

func TestSurvivorOfTwoReloadsAKeyAtMostEvery30Seconds(t *testing.T) {
	forEachCrash(t, 2, func(t *testing.T, c *imdgotest.Cluster, victim, survivor *imdgotest.Node) {
		store := open(t, survivor)
		fill(t, store)
		c.Kill(victim.Name)
		queries := 0
		query := func(context.Context, string) ([]byte, error) {
			queries++
			return []byte("row"), nil
		}
		for start := time.Now(); time.Since(start) < 2*time.Minute; time.Sleep(200 * time.Millisecond) {
			for _, key := range pageKeys {
				_, err := store.GetOrLoad(t.Context(), key, time.Hour, query)
				ok(t, err)
			}
		}
		if limit := 5 * len(pageKeys); queries > limit {
			t.Errorf("%d queries for %d keys in two minutes, want at most %d", queries, len(pageKeys), limit)
		}
	})
}

// rowChanges holds the calls with which a service follows a change of the row under the key "0".
var rowChanges = map[string]func(context.Context, *Store) error{
	"Set":    func(ctx context.Context, s *Store) error { return s.Set(ctx, "0", []byte("new"), time.Hour) },
	"Delete": func(ctx context.Context, s *Store) error { return s.Delete(ctx, "0") },
	"Clear":  func(ctx context.Context, s *Store) error { return s.Clear(ctx) },
}

// A local cache would not serve a row that its own instance has changed.
func TestSurvivorOfTwoServesNoRowThatItHasChanged(t *testing.T) {
	for name, change := range rowChanges {
		t.Run(name, func(t *testing.T) {
			forEachCrash(t, 2, func(t *testing.T, c *imdgotest.Cluster, victim, survivor *imdgotest.Node) {
				store := open(t, survivor)
				fill(t, store)
				c.Kill(victim.Name)
				time.Sleep(10 * time.Second) // writes now fail without being sent
				wantFailure(t, name, func() error { return change(t.Context(), store) })
				wantError(t, store, "0", imdgo.ErrNotFound)

				restarted := c.Start(victim.Name)
				c.WaitReady()
				wantSum(t, store, "0", 1, 0, 1) // waits for the pending invalidation
				wantValue(t, open(t, restarted), "0", "1")
			})
		})
	}
}

func TestFailedWritesOfTheSurvivorRemoveNoToken(t *testing.T) {
	for name, opt := range authoritativeOptions {
		t.Run(name, func(t *testing.T) {
			forEachCrash(t, 2, func(t *testing.T, c *imdgotest.Cluster, victim, survivor *imdgotest.Node) {
				tokens := open(t, survivor, opt)
				fill(t, tokens)
				c.Kill(victim.Name)
				time.Sleep(10 * time.Second) // writes now fail without being sent
				for name, change := range rowChanges {
					wantFailure(t, name, func() error { return change(t.Context(), tokens) })
					wantPage(t, tokens)
				}

				restarted := c.Start(victim.Name)
				c.WaitReady()
				c.Stop(survivor.Name) // would wait for a pending invalidation
				wantPage(t, open(t, restarted, opt))
			})
		})
	}
}

// GetOrLoad distrusts all entries a minute after a crash. Get must not, or used tokens would be accepted again.
func TestEntriesSurviveACrashOfOneOfThree(t *testing.T) {
	forEachCrash(t, 3, func(t *testing.T, c *imdgotest.Cluster, victim, survivor *imdgotest.Node) {
		fill(t, open(t, victim))
		store := open(t, survivor)
		tokens, err := New(survivor.Cache, "tokens", imdgo.Authoritative())
		ok(t, err)
		fill(t, tokens)
		c.Kill(victim.Name)
		for i := range int64(130) {
			wantPage(t, store)
			wantPage(t, tokens)
			wantSum(t, tokens, "n", 1, 0, i+1)
			time.Sleep(time.Second)
		}

		restarted := c.Start(victim.Name)
		c.WaitReady()
		wantPage(t, open(t, restarted))
	})
}

func TestIsolatedInstanceServesWhatItHas(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		follower := c.Followers()[0]
		writer, isolated := open(t, c.Leader()), open(t, follower)
		fill(t, writer)
		c.Isolate(follower.Name)
		ok(t, writer.Set(t.Context(), "0", []byte("new"), time.Hour))
		for range 20 {
			wantPage(t, isolated)
			time.Sleep(time.Second)
		}
		wantLoad(t, isolated, "loaded", "row")
		ok(t, isolated.Invalidate(t.Context(), "1"))
		wantLoad(t, isolated, "1", "new")

		c.Heal()
		c.WaitReady()
		wantValue(t, isolated, "0", "new")
		c.Stop(follower.Name) // waits for its pending invalidations
		wantError(t, writer, "1", imdgo.ErrNotFound)
	})
}

func TestReadThatWaitsForTheClusterHasATimeLimit(t *testing.T) {
	for _, opt := range []imdgo.MapOption{imdgo.Linearizable, imdgo.MaxStaleness(time.Second), imdgo.Authoritative()} {
		t.Run(fmt.Sprintf("%T", opt), func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
				follower := c.Followers()[0]
				isolated := open(t, follower, opt)
				fill(t, isolated)
				c.Isolate(follower.Name)
				time.Sleep(time.Second + time.Millisecond)
				start := time.Now()
				_, err := isolated.Get(t.Context(), "0")
				if took := time.Since(start); err == nil || took > timeout {
					t.Errorf("Get returned %v after %v, want an error within %v", err, took, timeout)
				}
			})
		})
	}
}

func TestIsolatedInstanceStopsReadingAfterItsMaxStaleness(t *testing.T) {
	for bound, opt := range map[time.Duration]imdgo.MapOption{
		time.Second:     imdgo.MaxStaleness(time.Second),
		5 * time.Second: imdgo.Authoritative(),
	} {
		t.Run(fmt.Sprintf("%T", opt), func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
				follower := c.Followers()[0]
				isolated := open(t, follower, opt)
				fill(t, isolated)
				c.Isolate(follower.Name)
				time.Sleep(bound + time.Millisecond)
				wantError(t, isolated, "0", imdgo.ErrStale)
				wantError(t, isolated, "missing", imdgo.ErrStale)
			})
		})
	}
}

func TestIsolatedInstanceNeitherCountsNorRedeems(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		ctx := t.Context()
		follower := c.Followers()[0]
		other, isolated := open(t, c.Leader()), open(t, follower)
		ok(t, other.Set(ctx, "redeemed", []byte("Ada"), time.Hour))
		wantSum(t, other, "n", 1, 0, 1)
		c.Isolate(follower.Name)
		if _, err := isolated.Increment(ctx, "n", 1, 0); !errors.Is(err, imdgo.ErrUnknownOutcome) {
			t.Errorf("Increment = %v, want ErrUnknownOutcome", err)
		}
		wantValue(t, isolated, "n", "1")
		_, err := other.GetAndDelete(ctx, "redeemed")
		ok(t, err)
		ok(t, other.Set(ctx, "issued", []byte("Bob"), time.Hour))
		for _, key := range []string{"redeemed", "issued"} {
			wantFailure(t, "GetAndDelete", func() error {
				_, err := isolated.GetAndDelete(ctx, key)
				return err
			})
		}

		c.Heal()
		c.WaitReady()
		if sum, err := isolated.Increment(ctx, "n", 0, 0); err != nil || sum < 1 || sum > 2 {
			t.Errorf("the counter is %d, %v, want the unknown increment at most once", sum, err)
		}
	})
}

func TestWriteThatTimesOutRemovesTheOldValueAfterTheOutage(t *testing.T) {
	for name, change := range rowChanges {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
				follower := c.Followers()[0]
				other, isolated := open(t, c.Leader()), open(t, follower)
				fill(t, other)
				c.Isolate(follower.Name)
				wantFailure(t, name, func() error { return change(t.Context(), isolated) })
				wantError(t, isolated, "0", imdgo.ErrNotFound)

				c.Heal()
				c.WaitReady()
				c.Stop(follower.Name) // waits for its pending invalidations
				wantError(t, other, "0", imdgo.ErrNotFound)
			})
		})
	}
}

func TestInstanceThatHasNotJoinedReportsNoMiss(t *testing.T) {
	for name, opts := range map[string][]imdgo.MapOption{
		"default": nil, "NoEviction": {imdgo.NoEviction}, "Authoritative": {imdgo.Authoritative()},
	} {
		for _, n := range []int{2, 3} {
			t.Run(fmt.Sprintf("%s with %d instances", name, n), func(t *testing.T) {
				runCluster(t, n, func(t *testing.T, c *imdgotest.Cluster) {
					fill(t, open(t, c.Leader(), opts...))
					follower := c.Followers()[0].Name
					c.Isolate(follower)
					store := open(t, c.Restart(follower), opts...)
					reads := []func(context.Context, string) ([]byte, error){store.Get, store.GetAndDelete}
					for range 10 {
						for _, read := range reads {
							wantFailure(t, "a read", func() error {
								_, err := read(t.Context(), "0")
								return err
							})
						}
						time.Sleep(time.Second)
					}

					c.Heal()
					imdgotest.Eventually(t, time.Minute, func() error {
						_, err := store.Get(t.Context(), "0")
						if errors.Is(err, imdgo.ErrNotFound) {
							t.Error("Get missed while the instance joined")
						}
						return err
					})
					c.WaitReady()
					wantPage(t, store)
				})
			})
		}
	}
}

// A caller that gets an error queries the database, and tries to cache the row.
func TestFailedSetCausesNoMissBeforeTheInstanceHasJoined(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		follower := c.Followers()[0].Name
		c.Isolate(follower)
		defer c.Heal()
		store := open(t, c.Restart(follower))
		wantSetError(t, store, "k", []byte("v"), imdgo.ErrNoLeader)
		wantError(t, store, "k", imdgo.ErrNoLeader)
	})
}

func TestInvalidateOfAnIsolatedInstanceRemovesNoLaterToken(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		connected := open(t, c.Leader(), imdgo.Authoritative())
		follower := c.Followers()[0]
		isolated := open(t, follower, imdgo.Authoritative())
		c.Isolate(follower.Name)
		time.Sleep(10 * time.Second)
		wantFailure(t, "Invalidate", func() error { return isolated.Invalidate(t.Context(), "k") })
		ok(t, connected.Set(t.Context(), "k", []byte("new"), 0))
		c.Heal()
		time.Sleep(10 * time.Second)
		wantValue(t, connected, "k", "new")
	})
}
