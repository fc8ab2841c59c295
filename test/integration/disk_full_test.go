//go:build linux

package integration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/subprocess"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// smallDisks mounts a 4 MiB disk for each node and returns the parent directory.
func smallDisks(t *testing.T, names ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range names {
		path := filepath.Join(dir, name)
		ok(t, os.Mkdir(path, 0o700))
		mountDisk(t, path, 4<<20)
	}
	return dir
}

// mountDisk mounts a disk of size bytes, or skips the test if that is not permitted.
func mountDisk(t *testing.T, path string, size int) {
	t.Helper()
	if err := unix.Mount("tmpfs", path, "tmpfs", 0, fmt.Sprint("size=", size)); err != nil {
		t.Skipf("mounting a small disk: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(path, unix.MNT_DETACH); err != nil { // Raft leaves failed snapshots open
			t.Errorf("unmounting %s: %v", path, err)
		}
	})
}

const fillerFile = "filler"

// fillDisk writes a file until the disk is full.
func fillDisk(t *testing.T, dir string) {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, fillerFile))
	ok(t, err)
	for err == nil {
		_, err = f.Write(make([]byte, 4096))
	}
	if !errors.Is(err, unix.ENOSPC) {
		t.Fatal(err)
	}
	ok(t, f.Close())
}

// freeDisk undoes fillDisk.
func freeDisk(t *testing.T, dir string) {
	t.Helper()
	ok(t, os.Remove(filepath.Join(dir, fillerFile)))
}

// Another node becomes leader and commits the pending writes. The old leader catches up once its disk has
// free space again.
func TestLeaderDiskIsFull(t *testing.T) {
	t.Parallel()
	dir := smallDisks(t, threeNodes...)
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, dir)
		ok(t, c.Node("n1").Cache.Set("before", 1))
		full := c.Leader().Name
		other := threeNodes[0]
		if other == full {
			other = threeNodes[1]
		}
		fillDisk(t, filepath.Join(dir, full))
		value := strings.Repeat("x", 20_000)
		for i := range 20 {
			if err := c.Node(other).Cache.Set(fmt.Sprint(i), value); err != nil {
				t.Errorf("a write while the leader's disk is full: %v", err)
			}
		}
		if role := c.Node(full).Cache.Stats().Role; role == monitor.RoleLeader {
			t.Errorf("the node with the full disk is still %v", role)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if err := mapOn[any](t, c, full, "").Set(ctx, "mine", value); !errors.Is(err, imdgo.ErrUnknownOutcome) {
			t.Errorf("a write on the node with the full disk: %v", err)
		}
		freeDisk(t, filepath.Join(dir, full))
		ok(t, c.Converged(t.Context()))
		if err := c.Node(full).Cache.Set("after", 1); err != nil {
			t.Errorf("write after freeing the disk: %v", err)
		}
		if _, ok := c.Node(full).Cache.Get("19"); !ok {
			t.Error("old leader has not caught up")
		}
	})
}

// A deposed leader deletes its uncommitted entry and lacks space for the entries that replace it. It keeps
// running and catches up once its disk has free space again.
func TestDiskIsFullWhenEntriesAreReplaced(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	dir := smallDisks(t, threeNodes...)
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, dir)
		deposed, other := c.Leader(), c.Followers()[0]
		ok(t, deposed.Cache.Set("before", 1))
		time.Sleep(time.Second)
		synctest.Wait() // a batch in flight would keep the next write out of the log
		c.Isolate(deposed.Name)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		err := mapOn[any](t, c, deposed.Name, "").Set(ctx, "uncommitted", 1)
		if !errors.Is(err, imdgo.ErrUnknownOutcome) {
			t.Fatalf("a write on the isolated leader: %v", err)
		}
		time.Sleep(2 * time.Second) // for the election
		ok(t, other.Cache.Set("large", strings.Repeat("x", 200_000)))
		// The current leader's pending request to the deposed one contains only the first entry of its
		// term. Restart it, so that the next leader sends all entries in one request.
		c.Restart(c.Leader().Name)
		time.Sleep(5 * time.Second)
		spare := filepath.Join(dir, deposed.Name, "spare") // freed below, so that the deletion has room
		ok(t, os.WriteFile(spare, make([]byte, 100_000), 0o600))
		fillDisk(t, filepath.Join(dir, deposed.Name))
		ok(t, os.Remove(spare))
		c.Heal()
		time.Sleep(2 * time.Second)
		if _, ok := deposed.Cache.Get("large"); ok {
			t.Fatal("the entry fits on the full disk")
		}
		freeDisk(t, filepath.Join(dir, deposed.Name))
		ok(t, deposed.Cache.Set("after", 1))
		ok(t, c.Converged(t.Context()))
		if _, ok := deposed.Cache.Get("large"); !ok {
			t.Error("the deposed leader has not caught up")
		}
	})
}

// Writes fail while all disks are full. Afterwards the nodes resume without a restart, except in one round,
// in which they are killed and restarted.
func TestAllDisksAreFull(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := smallDisks(t, threeNodes...)
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, dir)
		value := strings.Repeat("x", 20_000)
		var acknowledged []string
		for round := range 3 {
			for i := range 10 {
				key := fmt.Sprint(round, " ", i)
				if err := c.Node(threeNodes[i%3]).Cache.Set(key, value); err != nil {
					t.Fatalf("write with free disk space: %v", err)
				}
				acknowledged = append(acknowledged, key)
			}
			for _, name := range threeNodes {
				fillDisk(t, filepath.Join(dir, name))
			}
			for i := range 6 {
				key := fmt.Sprint(round, " full ", i)
				switch err := c.Node(threeNodes[i%3]).Cache.Set(key, value); {
				case err == nil:
					acknowledged = append(acknowledged, key) // it fit into freed pages of raft.db
				case errors.Is(err, imdgo.ErrClosed), !errors.Is(err, imdgo.ErrUnknownOutcome) &&
					!errors.Is(err, imdgo.ErrTimeout) && !errors.Is(err, imdgo.ErrNoLeader):
					t.Fatalf("a write while the disks are full: %v", err)
				default:
					t.Log(key, err)
				}
			}
			for _, name := range threeNodes {
				freeDisk(t, filepath.Join(dir, name))
			}
			if round == 1 {
				for _, name := range threeNodes {
					c.Kill(name)
				}
				for _, name := range threeNodes {
					c.Start(name)
				}
			}
			c.WaitReady()
			ok(t, c.Converged(t.Context()))
			for _, key := range acknowledged {
				for _, name := range threeNodes {
					if _, ok := c.Node(name).Cache.Get(key); !ok {
						t.Errorf("%s has lost %s", name, key)
					}
				}
			}
		}
	})
}

// Either the node starts, or New returns an error that names the full disk. No entry is missing once the
// disk has free space again.
func TestNodeStartsOnAFullDisk(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	dir := filepath.Join(smallDisks(t, "disk"), "disk")
	quiet := imdgo.WithLogger(slog.New(slog.DiscardHandler))
	synctest.Test(t, func(t *testing.T) { // New may wait 30 s for a replay that needs disk space
		for round := range 3 {
			c, err := imdgo.New(imdgo.WithDataDir(dir), quiet)
			if err == nil {
				err = c.WaitReady(t.Context())
			}
			ok(t, err)
			for i := range round {
				if _, ok := c.Get(fmt.Sprint(i)); !ok {
					t.Errorf("entry %d is lost", i)
				}
			}
			ok(t, errors.Join(c.Set(fmt.Sprint(round), 1), c.Close()))
			fillDisk(t, dir)
			c, err = imdgo.New(imdgo.WithDataDir(dir), quiet)
			if err == nil {
				err = c.Close()
			} else if errors.Is(err, unix.ENOSPC) && strings.Contains(err.Error(), dir) {
				err = nil
			}
			if err != nil {
				t.Errorf("New on a full disk: %v", err)
			}
			freeDisk(t, dir)
		}
	})
}

// The disk fills up at different points between two snapshots. Writes fail, and succeed again once there is
// space. A restart finds all acknowledged writes.
func TestFullDiskBetweenSnapshotsLosesNoWrites(t *testing.T) {
	testtier.Long(t)
	const budget = 8 << 20
	for _, before := range []int{3 << 20, 6 << 20, 14 << 20} {
		t.Run(fmt.Sprint(before>>20, " MiB written"), func(t *testing.T) {
			dir := t.TempDir()
			mountDisk(t, dir, diskBudgets*budget)
			synctest.Test(t, func(t *testing.T) {
				c := durableNode(t, dir, budget)
				p := pageWriter{keys: 20, size: 50_000}
				set := open[string, []byte](t, c, "pages").Set
				ok(t, p.write(set, before))
				synctest.Wait()
				fillDisk(t, dir)
				p.size = 150_000 // the next snapshot needs more space than the one that it replaces
				if p.write(set, 4*budget) == nil {
					t.Fatal("writes succeeded, want a full disk")
				}
				if problems := fmt.Sprint(c.Cluster().Problems()); !strings.Contains(problems, unix.ENOSPC.Error()) {
					t.Errorf("the problems do not name the full disk: %s", problems)
				}
				ok(t, c.Close())
				freeDisk(t, dir)
				c = durableNode(t, dir, budget)
				p.verify(t, c)
				ok(t, p.write(open[string, []byte](t, c, "pages").Set, budget))
			})
		})
	}
}

// noWritesEnv is set in the process that TestNodeStopsIfTheDiskAcceptsNoWrites starts.
const noWritesEnv = "IMDGO_NO_WRITES_CHILD"

// Raft cannot even persist its term, so the node stops with an error that names the cause. After a restart
// it holds all acknowledged writes.
//
// The test sets a process-wide file size limit, so it runs in a child process.
func TestNodeStopsIfTheDiskAcceptsNoWrites(t *testing.T) {
	testtier.Long(t)
	if os.Getenv(noWritesEnv) == "" {
		child := subprocess.Command([]string{noWritesEnv + "=1"}, "-test.run=^TestNodeStopsIfTheDiskAcceptsNoWrites$",
			"-test.timeout=1m")
		if out, err := child.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	dir := filepath.Join(t.TempDir(), "data")
	quiet := imdgo.WithLogger(slog.New(slog.DiscardHandler))
	c, err := imdgo.New(imdgo.WithDataDir(dir), quiet)
	ok(t, err)
	defer c.Close()
	ok(t, c.Set("before", 1))
	// A write beyond the limit raises a signal that would terminate the process.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, unix.SIGXFSZ)
	defer signal.Stop(signals)
	var limit unix.Rlimit
	ok(t, unix.Getrlimit(unix.RLIMIT_FSIZE, &limit))
	ok(t, unix.Setrlimit(unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: 0, Max: limit.Max}))
	err = c.Set("failed", 1)
	if limitErr := unix.Setrlimit(unix.RLIMIT_FSIZE, &limit); limitErr != nil {
		t.Fatal(limitErr)
	}
	if !errors.Is(err, imdgo.ErrClosed) || !strings.Contains(err.Error(), "CurrentTerm") ||
		!strings.Contains(err.Error(), dir) {
		t.Errorf("write on an unwritable disk: %v", err)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	c, err = imdgo.New(imdgo.WithDataDir(dir), quiet)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ok(t, c.WaitReady(t.Context()))
	if _, ok := c.Get("before"); !ok {
		t.Error("an acknowledged write is lost")
	}
	if _, ok := c.Get("failed"); ok {
		t.Error("a failed write was applied")
	}
}
