package integration

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// diskBudgets is the disk size that the documentation recommends, as a multiple of the memory budget.
const diskBudgets = 8

// limitDirectory logs the peak size of dir, and fails the test if it exceeds diskBudgets. It must be called outside
// a synctest bubble, so that it also samples while a snapshot is being written.
func limitDirectory(t *testing.T, dir string, budget int64) {
	var sampler sync.WaitGroup
	var peak int64
	sampler.Go(func() {
		for ; t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
			peak = max(peak, footprint.Dir(dir))
		}
	})
	t.Cleanup(func() {
		sampler.Wait()
		atMost(t, "peak size in percent of the budget", peak*100/budget, 100*diskBudgets)
	})
}

// pageWriter writes numbered values to a fixed set of keys and counts the acknowledged writes.
type pageWriter struct {
	keys, size int
	written    int
}

// write writes values that add up to the given number of bytes. It stops at the first error.
func (p *pageWriter) write(set func(context.Context, string, []byte, ...imdgo.WriteOption) error, bytes int) error {
	for ; bytes > 0; bytes -= p.size {
		value := make([]byte, p.size)
		binary.BigEndian.PutUint64(value, uint64(p.written))
		if err := set(ctx, fmt.Sprint(p.written%p.keys), value); err != nil {
			return fmt.Errorf("write %d: %w", p.written, err)
		}
		p.written++
		time.Sleep(time.Millisecond) // lets compaction timers fire in a synctest bubble
	}
	return nil
}

// verify checks that each key holds its last acknowledged value. All keys must fit into the cache.
func (p *pageWriter) verify(t *testing.T, c *imdgo.Cache) {
	t.Helper()
	ok(t, c.WaitReady(ctx))
	m := open[string, []byte](t, c, "pages")
	for i := max(p.written-p.keys, 0); i < p.written; i++ {
		if v, found := m.Get(fmt.Sprint(i % p.keys)); !found || binary.BigEndian.Uint64(v) < uint64(i) {
			t.Errorf("the acknowledged write %d is lost", i)
		}
	}
}

func durableNode(t *testing.T, dir string, budget int64) *imdgo.Cache {
	t.Helper()
	return newSingleNode(t, imdgo.WithDataDir(dir), imdgo.WithMemoryBytes(budget),
		imdgo.WithMaxValueSize(4<<20),
		imdgo.WithLogger(slog.New(slog.DiscardHandler)))
}

// This test measures the peak that "Disk space" in docs/configuration.md gives.
func TestPeakDirectorySize(t *testing.T) {
	testtier.Long(t)
	const budget = 8 << 20
	for name, test := range map[string]struct {
		replicated, partitioned int // value size in each kind of map; 0 if that map is not used
	}{
		"small values":                 {replicated: 15_000},
		"large values":                 {replicated: 230_000},
		"huge values":                  {replicated: 2_000_000},
		"partitioned":                  {partitioned: 20_000},
		"large, partitioned":           {partitioned: 80_000},
		"replicated, then partitioned": {replicated: 100_000, partitioned: 50_000},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			limitDirectory(t, dir, budget)
			c := durableNode(t, dir, budget)
			if size := test.replicated; size > 0 {
				p := pageWriter{keys: budget / size, size: size}
				ok(t, p.write(open[string, []byte](t, c, "pages").Set, 4*budget))
			}
			if size := test.partitioned; size > 0 {
				m, err := imdgo.OpenPartitionedMap[string, []byte](c, "parts")
				ok(t, err)
				p := pageWriter{keys: budget / size, size: size}
				ok(t, p.write(m.Set, 4*budget))
			}
		})
	}
}

// Huge values make every node compact its log repeatedly. A follower that was down catches up during
// the writes, and all nodes restart from their files.
func TestClusterKeepsWritesAcrossCompactions(t *testing.T) {
	testtier.Long(t)
	const budget = 8 << 20
	dir := t.TempDir()
	for _, name := range threeNodes {
		limitDirectory(t, filepath.Join(dir, name), budget)
	}
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, dir, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget),
			imdgo.WithMaxValueSize(2<<20)))
		leader, follower := c.Leader(), threeNodes[0]
		if follower == leader.Name {
			follower = threeNodes[1]
		}
		p, set := pageWriter{keys: 3, size: 1_200_000}, open[string, []byte](t, leader.Cache, "pages").Set
		c.Kill(follower)
		ok(t, p.write(set, 2*budget))
		c.Start(follower)
		ok(t, p.write(set, 2*budget))
		ok(t, c.Converged(ctx))
		if now := c.Leader().Name; now != leader.Name {
			t.Errorf("the leader has changed from %s to %s", leader.Name, now)
		}
		for _, name := range threeNodes {
			c.Kill(name)
		}
		for _, name := range threeNodes {
			c.Start(name)
		}
		c.WaitReady()
		for _, name := range threeNodes {
			p.verify(t, c.Node(name).Cache)
		}
	})
}

// The leader compacts its log after every few writes, and the follower's snapshot takes longer than a write.
func TestDistantFollowerReceivesASnapshotDuringHugeWrites(t *testing.T) {
	testtier.Long(t)
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, dir, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20),
			imdgo.WithMaxValueSize(4<<20)))
		leader, follower := c.Leader(), c.Followers()[0]
		p, set := pageWriter{keys: 1, size: 2_000_000}, open[string, []byte](t, leader.Cache, "pages").Set
		installed := func(e monitor.Event) bool { return e.Name == "snapshot_installed" }
		c.Isolate(follower.Name)
		ok(t, p.write(set, 8*p.size))
		time.Sleep(6 * time.Second) // the leader abandons the appends in flight
		c.Heal()
		c.Delay(leader.Name, follower.Name, 100*time.Millisecond)
		for i := range 60 {
			ok(t, p.write(set, 1))
			time.Sleep(200 * time.Millisecond)
			if slices.ContainsFunc(eventsOf(follower.Cache, 0), installed) {
				t.Logf("the snapshot arrived after %d writes", i+1)
				return
			}
		}
		t.Error("the follower has received no snapshot")
	})
}

// A fourth node makes partitions move, so their state is written again next to the previous files.
func TestPeakDirectorySizeWhilePartitionsMove(t *testing.T) {
	testtier.Long(t)
	const budget = 32 << 20
	dir := t.TempDir()
	for _, name := range []string{"n1", "n2", "n3", "n4"} {
		limitDirectory(t, filepath.Join(dir, name), budget)
	}
	c := durableCluster(t, dir, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget)))
	m, err := imdgo.OpenPartitionedMap[string, []byte](c.Node("n1").Cache, "parts")
	ok(t, err)
	p := pageWriter{keys: 200, size: 250_000}
	ok(t, p.write(m.Set, 2*budget))
	added := c.Start("n4")
	ok(t, p.write(m.Set, 2*budget))
	imdgotest.Eventually(t, time.Minute, func() error {
		for _, part := range added.Cache.Cluster().Partitions() {
			if part.Entries > 0 && slices.Contains(part.Replicas, added.Cache.Stats().NodeID) {
				return nil
			}
		}
		return errors.Join(errors.New("no partition has moved to n4"), p.write(m.Set, 1))
	})
}

// The leader keeps the log entries that follow a snapshot while it sends it, but not without limit.
func TestPeakDirectorySizeDuringSlowTransfer(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		const budget, size = 20 << 20, 200_000
		f := newFleetOn(t, true, 3, budget)
		f.fill(2*budget, size)
		leader := f.leader()
		slow := f.start(1)
		f.Net().LimitBandwidth(slow[0].Name, 0, 500_000)
		var peak, peakLog int64
		for range 5 * budget / size {
			f.fill(size, size)
			peak = max(peak, footprint.Dir(filepath.Join(f.dataDirs, leader.Name)))
			peakLog = max(peakLog, leader.Cache.Stats().LogBytes)
		}
		atMost(t, "peak size in percent of the budget", peak*100/budget, 100*diskBudgets)
		atMost(t, "peak log in percent of the budget", peakLog*100/budget, 400)
		if f.abortedTransfers() == 0 {
			t.Error("the leader has logged no aborted transfer")
		}
		atMost(t, "pods that are not ready after the writes", awaitReady(slow, 2*time.Minute).failed, 0)
	})
}

func TestLogOfALargeBudgetHasLargePages(t *testing.T) {
	dir := t.TempDir()
	durableNode(t, dir, 256<<20)
	file, err := os.ReadFile(filepath.Join(dir, "raft.db"))
	ok(t, err)
	if got := pageSizeOf(file); got < 16<<10 {
		t.Errorf("the log has pages of %d bytes, want at least 16 KiB", got)
	}
}
