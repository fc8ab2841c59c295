package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func TestNoNodeServesAnInvalidatedValue(t *testing.T) {
	t.Parallel()
	runFar(t, "an entry", 3, func(t *testing.T, c *farCluster) {
		for _, caller := range []string{c.leader, c.writer, c.reader} {
			for name, invalidate := range c.invalidations(caller) {
				ok(t, c.on(caller, imdgo.WaitForAll()).Set(ctx, "k", 1))
				ok(t, invalidate())
				for _, n := range c.Nodes() {
					if _, hit := c.on(n.Name).Get("k"); hit {
						t.Errorf("%s has the entry after %s has returned on %s", n.Name, name, caller)
					}
				}
			}
		}
	})
	runFar(t, "a key that is already pending", 3, func(t *testing.T, c *farCluster) {
		m := c.on(c.writer, imdgo.WaitForAll())
		ok(t, m.Set(ctx, "k", 1))
		ok(t, m.Invalidate(ctxWithin(0), "k"))
		ok(t, m.Invalidate(ctx, "k"))
		wantResults(t, result(c.on(c.reader).Get("k")), "0 false")
	})
	runFar(t, "a caller whose node closes", 3, func(t *testing.T, c *farCluster) {
		m := c.on(c.writer, imdgo.WaitForAll())
		ok(t, m.Set(ctx, "k", 1))
		var caller sync.WaitGroup
		caller.Go(func() {
			ok(t, m.Invalidate(ctx, "k"))
			wantResults(t, result(c.on(c.reader).Get("k")), "0 false")
		})
		time.Sleep(time.Millisecond)
		c.Stop(c.writer)
		caller.Wait()
	}, imdgotest.WithDataDirs(t.TempDir()))
	// With the longer delay, the reader gets no response from the leader in time, and relies on its own history.
	for _, delay := range []time.Duration{farDelay, 150 * time.Millisecond} {
		runFar(t, fmt.Sprint("a running load ", delay, " away"), 3, func(t *testing.T, c *farCluster) {
			c.Delay(c.leader, c.reader, delay)
			m := c.on(c.reader)
			for name, invalidate := range c.invalidations(c.writer) {
				ok(t, invalidate())
				wantNewLoadAfter(t, name, m, func() { ok(t, invalidate()) })
			}
		})
	}
	runFar(t, "a value that the cluster has not taken", 3, func(t *testing.T, c *farCluster) {
		m := c.on(c.reader)
		ok(t, c.on(c.writer, imdgo.NoEviction, imdgo.MaxEntries(1)).Set(ctx, "first", 0))
		for _, name := range []string{"Invalidate", "InvalidateTags", "InvalidateAll"} {
			wantResults(t, result(m.GetOrLoad(ctx, "k", loadValue(1))), "1 <nil>")
			time.Sleep(time.Second)
			wantResults(t, result(m.GetOrLoad(ctx, "k", loadValue(0))), "1 <nil>")
			ok(t, c.invalidations(c.writer)[name]())
			wantResults(t, result(m.GetOrLoad(ctx, "k", loadValue(2))), "2 <nil>")
			c.invalidate(c.writer)
		}
	})
	runFar(t, "a value beside the entry of another release", 3, func(t *testing.T, c *farCluster) {
		m := c.on(c.reader, imdgo.SchemaVersion(2))
		for _, invalidate := range c.invalidations(c.writer) {
			ok(t, c.on(c.writer, imdgo.WaitForAll()).Set(ctx, "k", 0))
			wantResults(t, result(m.GetOrLoad(ctx, "k", loadValue(1))), "1 <nil>")
			ok(t, invalidate())
			wantResults(t, result(m.GetOrLoad(ctx, "k", loadValue(2))), "2 <nil>")
		}
	})
}

func TestPartitionReplicaJoinsNoInvalidatedLoad(t *testing.T) {
	t.Parallel()
	runFar(t, "without time to reach the leader", 3, func(t *testing.T, c *farCluster) {
		c.Delay(c.leader, c.reader, 0)
		on := func(node string) mapOf[int] { return openPartitioned[int](t, c.Node(node).Cache, "p") }
		ok(t, on(c.writer).Set(ctx, "first", 0))
		time.Sleep(5 * time.Second)
		c.Delay(c.leader, c.reader, farDelay)
		c.Delay(c.writer, c.reader, farDelay)
		m := on(c.reader)
		for _, key := range manyKeys("k", 10) { // some are in partitions that other nodes lead
			started := make(chan struct{})
			var first sync.WaitGroup
			finish, cancel := context.WithCancel(ctx)
			first.Go(func() {
				_, _ = m.GetOrLoad(ctx, key, func(context.Context, string) (int, error) {
					close(started)
					<-finish.Done()
					return 1, nil
				})
			})
			<-started
			ok(t, on(c.writer).Invalidate(ctx, key))
			time.Sleep(3 * farDelay)
			time.AfterFunc(farDelay*3/2, cancel)
			load := func(context.Context, string) (int, error) { return 2, nil }
			wantResults(t, result(m.GetOrLoad(ctxWithin(3*farDelay), key, load)), "2 <nil>")
			first.Wait()
		}
	}, imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(3)))
}

// wantNewLoadAfter calls invalidate during a load of the key "k", and checks that a later caller does not get its
// value.
func wantNewLoadAfter(t *testing.T, name string, m mapOf[int], invalidate func()) {
	t.Helper()
	started := make(chan struct{})
	var first sync.WaitGroup
	defer first.Wait()
	first.Go(func() {
		_, _ = m.GetOrLoad(ctx, "k", func(context.Context, string) (int, error) {
			close(started)
			time.Sleep(2 * time.Second)
			return 1, nil
		})
	})
	<-started
	invalidate()
	if v, err := m.GetOrLoad(ctx, "k", loadValue(2)); v != 2 || err != nil {
		t.Errorf("GetOrLoad after %s = %d, %v, want 2", name, v, err)
	}
}

func TestUnresponsiveMemberDelaysCallsOnce(t *testing.T) {
	t.Parallel()
	runFar(t, "on all nodes together", 3, func(t *testing.T, c *farCluster) {
		c.Isolate(c.reader)
		wantFasterThan(t, 0, func() { ok(t, c.on(c.writer).Set(ctx, "k", 1)) })
		wantResults(t, result(c.invalidate(c.writer)), "1s")
		for range 50 {
			wantResults(t, result(c.invalidate(c.leader)), "0s", result(c.invalidate(c.writer)), "0s")
			time.Sleep(200 * time.Millisecond)
		}
		c.Heal()
		ok(t, c.Node(c.reader).Cache.WaitReady(ctx))
		c.wantReaderAwaited()
	})
	runFar(t, "or never, if it is known to be down", 5, func(t *testing.T, c *farCluster) {
		c.Isolate(c.reader)
		time.Sleep(3 * time.Second)
		atMost(t, "invalidation", c.invalidate(c.writer), 0)
		c.Kill(c.leader)
		ok(t, c.on(c.writer).Set(ctx, "k", 1))
		atMost(t, "invalidation under the next leader", c.invalidate(c.writer), 10*time.Millisecond)
	})
	for _, pause := range []time.Duration{0, 150 * time.Millisecond} {
		runFar(t, fmt.Sprint("or never, ", pause, " after a crash"), 3, func(t *testing.T, c *farCluster) {
			c.Delay(c.leader, c.reader, 0)
			c.Kill(c.reader)
			time.Sleep(pause)
			atMost(t, "invalidation", c.invalidate(c.writer), 10*time.Millisecond)
		})
	}
	runFar(t, "or never, if it closes", 3, func(t *testing.T, c *farCluster) {
		c.Delay(c.leader, c.reader, time.Millisecond)
		m := c.on(c.writer)
		stop := callAtRate(1000, func() error { return m.Invalidate(ctx, "k") })
		c.Stop(c.reader)
		time.Sleep(20 * time.Millisecond)
		atMost(t, "the slowest invalidation", stop().percentile(100), 20*time.Millisecond)
	})
}

// A follower asks for confirmations before its write is committed. That time must not count against the second.
func TestSlowCommitDoesNotShortenTheWaitForAMember(t *testing.T) {
	t.Parallel()
	const delay = 100 * time.Millisecond
	runFar(t, "from a follower", 5, func(t *testing.T, c *farCluster) {
		m := c.on(c.writer, imdgo.WaitForAll())
		ok(t, m.Set(ctx, "k", 1))
		for _, n := range c.Followers() {
			if n.Name != c.writer {
				c.Delay(c.leader, n.Name, delay)
			}
		}
		c.Isolate(c.reader)
		start := time.Now()
		ok(t, m.Set(ctx, "k", 2))
		if took, want := time.Since(start), 2*delay+time.Second; took < want {
			t.Errorf("Set took %v, want %v", took, want)
		}
	})
}

func TestHealthyMemberIsNeverSkipped(t *testing.T) {
	t.Parallel()
	restart := func(t *testing.T, c *farCluster) {
		for _, downtime := range []time.Duration{0, 3 * time.Second} {
			c.Kill(c.reader)
			c.invalidate(c.writer)
			time.Sleep(downtime)
			ok(t, c.Start(c.reader).Cache.WaitReady(ctx))
			c.wantReaderAwaited()
		}
	}
	runFar(t, "after a restart", 3, restart)
	runFar(t, "after a restart from its data directory", 3, restart, imdgotest.WithDataDirs(t.TempDir()))
	runFar(t, "after a caller's deadline", 3, func(t *testing.T, c *farCluster) {
		m := c.on(c.writer, imdgo.WaitForAll())
		wantFasterThan(t, 2*time.Millisecond, func() {
			ok(t, m.Invalidate(ctxWithin(time.Millisecond), "k"))
			ok(t, m.Set(ctxWithin(time.Millisecond), "k", 1))
		})
		c.wantReaderAwaited()
	})
	runFar(t, "after a reset of its connection", 3, func(t *testing.T, c *farCluster) {
		c.Reset(c.leader, c.reader)
		c.wantReaderAwaited()
	})
	runFar(t, "if the leader crashes during the wait", 5, func(t *testing.T, c *farCluster) {
		for _, n := range c.Nodes() {
			if n.Name != c.reader {
				c.Delay(n.Name, c.reader, farDelay)
			}
		}
		c.Cut(c.leader, c.reader)
		var caller sync.WaitGroup
		caller.Go(c.wantReaderAwaited)
		time.Sleep(time.Millisecond)
		c.Kill(c.leader)
		caller.Wait()
	})
}

func TestMemberThatKeepsDelayingCallsIsReported(t *testing.T) {
	t.Parallel()
	const problem = "member_delays_calls"
	for name, delayOnce := range map[string]func(*farCluster){
		"slow": func(c *farCluster) {
			c.Delay(c.leader, c.reader, 400*time.Millisecond)
			c.wantReaderAwaited()
			c.Delay(c.leader, c.reader, 0)
		},
		"flapping": func(c *farCluster) {
			c.Cut(c.leader, c.reader)
			c.invalidate(c.writer)
			c.Heal()
		},
	} {
		runFar(t, name, 3, func(t *testing.T, c *farCluster) {
			for range 3 {
				wantResolved(t, c.Cluster, 0, problem)
				delayOnce(c)
				time.Sleep(3 * time.Second)
			}
			for _, n := range c.Nodes() {
				found := problemsNamed(n.Cache, problem)
				if len(found) != 1 || !strings.HasPrefix(found[0].NodeID, c.reader) {
					t.Errorf("%s reports %+v, want a problem of %s", n.Name, found, c.reader)
				}
			}
			wantResolved(t, c.Cluster, time.Minute, problem)
		})
	}
}

func TestWaitForAll(t *testing.T) {
	t.Parallel()
	runFar(t, "covers every explicit write", 3, func(t *testing.T, c *farCluster) {
		m := c.on(c.writer, imdgo.WaitForAll())
		version := func() imdgo.Version {
			e, err := m.GetEntry(ctx, "k")
			ok(t, err)
			return e.Version
		}
		for i, write := range []func() error{
			func() error { return m.Set(ctx, "k", 1) },
			func() error { return m.SetMany(ctx, map[string]int{"k": 2}) },
			func() error { _, _, err := m.SetIfVersion(ctx, "k", version(), 3); return err },
			func() error { _, err := m.Update(ctx, "k", setTo(4)); return err },
			func() error { _, err := m.Increment(ctx, "k", 1); return err },
			func() error { _, err := m.Expire(ctx, "k", time.Hour); return err },
			func() error { _, err := m.Persist(ctx, "k"); return err },
			func() error { _, err := m.DeleteIfVersion(ctx, "k", version()); return err },
			func() error { _, _, err := m.SetIfAbsent(ctx, "k", 6); return err },
			func() error { return m.Delete(ctx, "k") },
			func() error { return m.Set(ctx, "k", 9) },
			func() error { _, _, err := m.GetAndDelete(ctx, "k"); return err },
			func() error { return m.Set(ctx, "k", 7) },
			func() error { return m.Clear(ctx) },
		} {
			ok(t, write())
			read := func(m *imdgo.Map[string, int]) string {
				v, hit := m.Get("k")
				ttl, _ := m.TTL("k")
				return result(v, hit, ttl.Round(time.Minute))
			}
			if got, want := read(c.on(c.reader)), read(m); got != want {
				t.Errorf("after write %d, the reader has %s, want %s", i+1, got, want)
			}
		}
	})
	runFar(t, "neither covers loads nor fails a write", 3, func(t *testing.T, c *farCluster) {
		m := c.on(c.writer, imdgo.WaitForAll())
		c.Isolate(c.reader)
		wantFasterThan(t, queryTime, func() { wantResults(t, result(m.GetOrLoad(ctx, "k", loadValue(1))), "1 <nil>") })
		wantFasterThan(t, time.Second, func() { ok(t, errors.Join(m.Set(ctx, "k", 2), m.Delete(ctx, "k"))) })
	})
	t.Run("is only for OpenMap", func(t *testing.T) {
		cache := newSingleNode(t)
		_, err := imdgo.OpenPartitionedMap[string, int](cache, "p", imdgo.WaitForAll())
		wantErr(t, err, imdgo.ErrInvalid)
		ok(t, open[string, int](t, cache, "m", imdgo.WaitForAll()).Set(ctx, "k", 1))
	})
}

func TestManagementCallsWaitForTheMembers(t *testing.T) {
	t.Parallel()
	runFar(t, "on a node without WaitForAll", 3, func(t *testing.T, c *farCluster) {
		cache := c.Node(c.writer).Cache
		manager := manage.Of(cache)
		m := rawMap(t, cache, "m")
		version := func() uint64 {
			e, err := m.Read(ctx, "k", true)
			ok(t, err)
			return e.Version
		}
		reader := c.on(c.reader)
		for name, call := range map[string]func() error{
			"Set":             func() error { return m.Set(ctx, "k", []byte("2"), nil) },
			"Delete":          func() error { return m.Delete(ctx, "k") },
			"DeleteIfVersion": func() error { _, err := m.DeleteIfVersion(ctx, "k", version()); return err },
			"Clear":           func() error { return m.Clear(ctx) },
			"Drop":            func() error { return cache.Cluster().Drop(ctx, "m") },
			"InvalidateTags":  func() error { _, err := manager.InvalidateTags(ctx, []string{"k"}); return err },
		} {
			ok(t, reader.Set(ctx, "k", 1))
			wantResults(t, result(reader.Get("k")), "1 true")
			ok(t, call())
			if v, _ := reader.Get("k"); v == 1 {
				t.Errorf("the reader has the old value after %s has returned", name)
			}
		}
	})
}

// A Delete takes the path of an invalidation, without the wait for the other members.
func TestInvalidationTakesTwoMoreRoundTrips(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const rtt = 2 * time.Millisecond
		f := newFleet(t, testtier.Pick(7, 30), podBudget)
		f.setLinks(rtt, 0)
		nonVoter := f.instances[len(f.instances)-1]
		for _, writer := range []*instance{f.leader(), f.follower(), nonVoter} {
			ok(t, writer.m.Set(ctx, 1, "old"))
			time.Sleep(10 * rtt)
			var deletes, invalidations latencies
			deletes.measure(func() error { return writer.m.Delete(ctx, 2) })
			time.Sleep(10 * rtt)
			invalidations.measure(func() error { return writer.m.Invalidate(ctx, 1) })
			atMost(t, "invalidation", invalidations.percentile(100), deletes.percentile(100)+2*rtt)
			for _, reader := range f.instances {
				wantResults(t, result(reader.m.Get(1)), result("", false))
			}

			// Concurrent calls may also wait for the previous operation of their node, and its log entry.
			stop := callAtRate(3000, func() error { return writer.m.Invalidate(ctx, 1) })
			time.Sleep(10 * rtt)
			atMost(t, "concurrent invalidations", stop().percentile(100), 2*deletes.percentile(100)+2*rtt)
		}

		// Such a large batch must not wait for a delayed commit notice, which would add half a round trip.
		m := open[int64, string](t, f.leader().Cache, "m", imdgo.TTL(time.Hour), imdgo.WaitForAll())
		var writes latencies
		var writers sync.WaitGroup
		for key := range int64(100) {
			writers.Go(func() { writes.measure(func() error { return m.Set(ctx, key, "new") }) })
		}
		writers.Wait()
		atMost(t, "time beyond whole round trips", writes.percentile(100)%rtt, 0)
	})
}
