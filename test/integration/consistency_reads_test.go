package integration

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

func wantValue(t *testing.T, m *imdgo.Map[string, int], key string, want int, opts ...imdgo.ReadOption) {
	t.Helper()
	if e, err := m.GetEntry(ctx, key, opts...); err != nil || e.Value != want {
		t.Errorf("read %d, %v, want %d", e.Value, err, want)
	}
}

// A node that just installed a snapshot does not know the cluster time yet, so its local reads miss
// entries with a TTL. A linearizable read finds them.
func TestLinearizableReadFindsTTLEntriesOnJoiningNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader, joiner := c.Leader(), c.Followers()[0].Name
		ok(t, mapOn[int](t, c, leader.Name, "m").Set(ctx, "k", 1, imdgo.TTL(time.Hour)))
		c.Restart(joiner)
		wantValue(t, mapOn[int](t, c, joiner, "m"), "k", 1, imdgo.Linearizable)
	})
}

func TestCloseCancelsLinearizableRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader, isolated := c.Leader(), c.Followers()[0].Name
		c.Isolate(isolated)
		ok(t, leader.Cache.Set("k", 1))
		m := mapOn[int](t, c, isolated, "m")
		done := make(chan error)
		go func() {
			longCtx, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			_, err := m.GetEntry(longCtx, "k", imdgo.Linearizable)
			done <- err
		}()
		time.Sleep(time.Second)
		start := time.Now()
		c.Stop(isolated)
		wantErr(t, <-done, imdgo.ErrClosed)
		if waited := time.Since(start); waited > time.Minute {
			t.Errorf("the read returned %v after Close", waited)
		}
	})
}

// A node is isolated while the others lose their state and bootstrap a new cluster. The node must not
// return the value of its previous cluster.
func TestLinearizableReadWaitsForNewerCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := mapOn[int](t, c, "n1", "m")
		ok(t, m.Set(ctx, "k", 1))
		c.Isolate("n1")
		c.Restart("n2")
		c.Restart("n3")
		ok(t, mapOn[int](t, c, "n2", "m").Set(ctx, "k", 2))
		_, err := m.GetEntry(ctx, "k", imdgo.Linearizable)
		wantErr(t, err, imdgo.ErrNoLeader)
		c.Heal()
		// The read must wait for the new cluster, so start it as soon as reads no longer fail fast.
		eventually(t, "n1 has reached the others", func() bool {
			return c.Node("n1").Cache.Stats().QuorumLost.IsZero()
		})
		wantValue(t, m, "k", 2, imdgo.Linearizable)
	})
}

// An isolated node returns a stale value only as long as MaxStaleness allows.
func TestMaxStalenessOnIsolatedNode(t *testing.T) {
	t.Parallel()
	for how, drift := range map[string]float64{"accurate": 1, "stopped": 0, "fast": 1.5} {
		t.Run("clock "+how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				cut := c.Followers()[0]
				m := mapOn[int](t, c, cut.Name, "m")
				ok(t, m.Set(ctx, "k", 1))
				wantValue(t, m, "k", 1, imdgo.MaxStaleness(10*time.Second))
				c.Drift(cut.Name, drift)
				c.Isolate(cut.Name)
				ok(t, mapOn[int](t, c, c.Leader().Name, "m").Set(ctx, "k", 2))

				time.Sleep(6 * time.Second)
				wantValue(t, m, "k", 1, imdgo.MaxStaleness(10*time.Second))
				time.Sleep(5 * time.Second)
				short, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				_, err := m.GetEntry(short, "k", imdgo.MaxStaleness(10*time.Second))
				wantErr(t, err, imdgo.ErrStale, imdgo.ErrNoLeader)
				wantValue(t, m, "k", 1) // a local read

				c.Heal()
				ok(t, cut.Cache.WaitReady(ctx))
				wantValue(t, m, "k", 2, imdgo.MaxStaleness(10*time.Second))
			})
		})
	}
}

// Reads on a distant follower are never staler than MaxStaleness allows.
func TestMaxStalenessBoundsTheAgeOfEachRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		far := distantFollower(c)
		writer, reader := mapOn[int](t, c, c.Leader().Name, "m"), mapOn[int](t, c, far.Name, "m")
		written := map[int]time.Time{}
		ok(t, writer.Set(ctx, "k", 0))
		for i := 1; i <= 100; i++ {
			ok(t, writer.Set(ctx, "k", i))
			written[i] = time.Now()
			time.Sleep(7 * time.Millisecond)
			maxAge := time.Duration(i) * time.Millisecond
			start := time.Now()
			e, err := reader.GetEntry(ctx, "k", imdgo.MaxStaleness(maxAge))
			ok(t, err)
			if next, ok := written[e.Value+1]; ok && start.Sub(next) > maxAge {
				t.Errorf("read %d, although %d was written %v before, want at most %v", e.Value, e.Value+1,
					start.Sub(next), maxAge)
			}
		}
	})
}

func TestReadOptionsOverrideMapDefault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		far := distantFollower(c)
		m := open[string, int](t, far.Cache, "m", imdgo.Linearizable)
		ok(t, mapOn[int](t, c, c.Leader().Name, "m").Set(ctx, "k", 1))
		if e, _ := m.GetEntry(ctx, "k", imdgo.Eventual); e.Value != 0 {
			t.Errorf("a local read returned %d, want no entry", e.Value)
		}
		wantValue(t, m, "k", 1)
	})
}

// Each user of a website sends consecutive requests to different servers. With linearizable reads,
// every request sees the result of the previous one.
func TestSessionsWithLinearizableReadsAreNeverStale(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		distantFollower(c)
		stale := 0
		for user := range 100 {
			key := fmt.Sprint("user", user)
			for request := range 5 {
				server := mapOn[int](t, c, fmt.Sprintf("n%d", 1+(user+request)%3), "sessions")
				if v, _ := server.Get(key); v != request {
					stale++
				}
				if request > 0 {
					wantValue(t, server, key, request, imdgo.Linearizable)
				}
				ok(t, server.Set(ctx, key, request+1))
			}
		}
		if stale == 0 {
			t.Error("no local read was stale, so the test proves nothing")
		}
	})
}

// The cluster removes an isolated node, which then drops its state, rejoins and replays the log from the
// start. Its reads may miss an entry during the replay, but must not return an older value.
func TestReadsAreMonotonicWhileNodeRejoins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const last = 300
		c := imdgotest.NewCluster(t, 3)
		isolated := c.Followers()[0]
		m, err := imdgo.OpenMap[string, int](isolated.Cache, "numbers")
		ok(t, err)
		for i := range last + 1 {
			ok(t, m.Set(t.Context(), "k", i))
		}
		c.Isolate(isolated.Name)
		time.Sleep(deadMemberTimeout + 5*time.Second)
		c.Heal()
		for _, n := range c.Nodes() {
			if n != isolated {
				c.Delay(n.Name, isolated.Name, 10*time.Millisecond)
			}
		}
		for start, dropped := time.Now(), false; time.Since(start) < time.Minute; time.Sleep(time.Millisecond) {
			for _, v := range m.All() {
				if v != last {
					t.Fatalf("All yielded %d after the node had written %d", v, last)
				}
			}
			v, found := m.Get("k")
			if found && v != last {
				t.Fatalf("Get returned %d after the node had written %d", v, last)
			}
			dropped = dropped || !found
			if dropped && found {
				return
			}
		}
		t.Fatal("node did not drop the entry and receive it again")
	})
}
