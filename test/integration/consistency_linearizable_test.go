package integration

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// With data directories, a linearizable read on any node sees the last write without appending to the log,
// which would need a disk write on every node.
func TestLinearizableReadsWriteNothingToTheDisk(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		far := distantFollower(c)
		for i := range 20 {
			ok(t, mapOn[int](t, c, c.Leader().Name, "m").Set(ctx, "k", i))
			wantValue(t, mapOn[int](t, c, far.Name, "m"), "k", i, imdgo.Linearizable)
		}
		settle()
		before := c.Leader().Cache.Stats().AppliedIndex
		for _, n := range c.Nodes() {
			m := mapOn[int](t, c, n.Name, "m")
			var reading sync.WaitGroup
			for range 50 {
				reading.Go(func() { wantValue(t, m, "k", 19, imdgo.Linearizable) })
			}
			reading.Wait()
		}
		if after := c.Leader().Cache.Stats().AppliedIndex; after != before {
			t.Errorf("150 linearizable reads added %d entries to the log", after-before)
		}
	})
}

// An isolated leader still believes that it leads, while the others have elected a new leader that has
// acknowledged a write. No read on the old leader may return the old value.
func TestIsolatedLeaderServesNoStaleLinearizableRead(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		old := c.Leader()
		m := mapOn[int](t, c, old.Name, "m")
		ok(t, m.Set(ctx, "k", 1))
		c.Isolate(old.Name)
		ok(t, mapOn[int](t, c, c.Leader().Name, "m").Set(ctx, "k", 2))
		result := make(chan int, 1)
		go func() {
			e, err := m.GetEntry(ctx, "k", imdgo.Linearizable)
			if err != nil {
				t.Error(err)
			}
			result <- e.Value
		}()
		time.Sleep(time.Second) // later, the read would fail fast
		c.Heal()
		if v := <-result; v != 2 {
			t.Errorf("read %d after 2 was acknowledged", v)
		}
	})
}

// Once a linearizable read on one node has seen an entry as expired, no later read or write on another node
// finds it.
func TestExpiredEntryStaysExpiredForLinearizableReads(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		leader, follower := c.Leader(), c.Followers()[0]
		for range 30 {
			ok(t, mapOn[int](t, c, leader.Name, "m").Set(ctx, "k", 1, imdgo.TTL(100*time.Millisecond)))
			for found := true; found; time.Sleep(time.Millisecond) {
				_, err := mapOn[int](t, c, leader.Name, "m").GetEntry(ctx, "k", imdgo.Linearizable)
				found = err == nil
			}
			_, stored, err := mapOn[int](t, c, follower.Name, "m").SetIfAbsent(ctx, "k", 2)
			wantApplied(t, "SetIfAbsent after a read that found nothing", stored, err, true)
		}
	})
}

// All nodes restart, and one is isolated. The new leader does not know the time while it waits for that
// node's response. In that period, no read may find an entry that expired while the nodes were down.
func TestExpiredEntryStaysExpiredWhenAllNodesRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		ok(t, mapOn[int](t, c, "n1", "m").Set(ctx, "k", 1, imdgo.TTL(time.Second)))
		ok(t, c.Converged(ctx))
		for _, name := range threeNodes {
			c.Kill(name)
		}
		time.Sleep(10 * time.Second)
		c.Isolate("n3")
		for _, name := range threeNodes {
			c.Start(name)
		}
		_, err := mapOn[int](t, c, c.Leader().Name, "m").GetEntry(ctx, "k", imdgo.Linearizable)
		wantErr(t, err, imdgo.ErrNotFound)
	})
}

// A node that restarts from its data directory does not know the time at first, so its local reads miss
// entries with a TTL. Reads with stronger consistency find them.
func TestReadsOnARestartedNodeFindEntriesWithATTL(t *testing.T) {
	t.Parallel()
	for name, consistency := range map[string]imdgo.ReadOption{
		"MaxStaleness": imdgo.MaxStaleness(time.Second),
		"Linearizable": imdgo.Linearizable,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
				leader, restarted := c.Leader(), c.Followers()[0].Name
				ok(t, mapOn[int](t, c, leader.Name, "m").Set(ctx, "k", 1, imdgo.TTL(time.Hour)))
				ok(t, c.Converged(ctx))
				c.Delay(leader.Name, restarted, 20*time.Millisecond)
				c.Restart(restarted)
				wantValue(t, mapOn[int](t, c, restarted, "m"), "k", 1, consistency)
			})
		})
	}
}

// A node stops because its data directory is gone. A read that needs other nodes returns immediately.
func TestStoppedNodeFailsReadsImmediately(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	synctest.Test(t, func(t *testing.T) {
		c, err := imdgo.New(imdgo.WithDataDir(dir))
		ok(t, err)
		defer c.Close() // reports the lost directory
		m := open[string, int](t, c, "m")
		ok(t, m.Set(ctx, "k", 1))
		ok(t, os.Remove(filepath.Join(dir, "identity")))
		time.Sleep(2 * time.Second)
		start := time.Now()
		longCtx, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		_, err = m.GetEntry(longCtx, "k", imdgo.Linearizable)
		wantErr(t, err, imdgo.ErrClosed)
		if waited := time.Since(start); waited > time.Minute {
			t.Errorf("the read took %v", waited)
		}
	})
}
