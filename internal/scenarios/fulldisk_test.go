//go:build linux

package scenarios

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
	"github.com/inelpandzic/imdgo/internal/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// smallDisks mounts a disk of 4 MiB for each node, and returns the parent directory.
func smallDisks(t *testing.T, names ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range names {
		path := filepath.Join(dir, name)
		ok(t, os.Mkdir(path, 0o700))
		if err := unix.Mount("tmpfs", path, "tmpfs", 0, "size=4m"); err != nil {
			t.Skipf("mounting a small disk: %v", err)
		}
		t.Cleanup(func() {
			if err := unix.Unmount(path, 0); err != nil {
				t.Errorf("unmounting %s: %v", path, err)
			}
		})
	}
	return dir
}

const filler = "filler"

// fillDisk writes a file until the disk is full.
func fillDisk(t *testing.T, dir string) {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, filler))
	ok(t, err)
	for err == nil {
		_, err = f.Write(make([]byte, 4096))
	}
	if !errors.Is(err, unix.ENOSPC) {
		t.Fatal(err)
	}
	ok(t, f.Close())
}

// freeDisk removes the file of fillDisk.
func freeDisk(t *testing.T, dir string) {
	t.Helper()
	ok(t, os.Remove(filepath.Join(dir, filler)))
}

// Another node becomes the leader, and executes the pending writes. When the disk of the old leader
// has room again, the old leader catches up.
func TestDiskOfTheLeaderIsFull(t *testing.T) {
	t.Parallel()
	dir := smallDisks(t, three...)
	synctest.Test(t, func(t *testing.T) {
		c := durable(t, dir)
		ok(t, c.Node("n1").Cache.Set("before", 1))
		full := c.Leader().Name
		other := three[0]
		if other == full {
			other = three[1]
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
		if err := table[any](t, c, full, "").Set(ctx, "mine", value); !errors.Is(err, imdgo.ErrUnknownOutcome) {
			t.Errorf("a write on the node with the full disk: %v", err)
		}
		freeDisk(t, filepath.Join(dir, full))
		ok(t, c.Converged(t.Context()))
		if err := c.Node(full).Cache.Set("after", 1); err != nil {
			t.Errorf("a write after the disk has room again: %v", err)
		}
		if _, ok := c.Node(full).Cache.Get("19"); !ok {
			t.Error("the old leader does not have the writes of the other nodes")
		}
	})
}

// Writes fail while all disks are full. Later the nodes continue without a restart. In one round
// they are killed and restarted.
func TestDisksOfAllNodesAreFull(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := smallDisks(t, three...)
	synctest.Test(t, func(t *testing.T) {
		c := durable(t, dir)
		value := strings.Repeat("x", 20_000)
		var acknowledged []string
		for round := range 3 {
			for i := range 10 {
				key := fmt.Sprint(round, " ", i)
				if err := c.Node(three[i%3]).Cache.Set(key, value); err != nil {
					t.Fatalf("a write while the disks have room: %v", err)
				}
				acknowledged = append(acknowledged, key)
			}
			for _, name := range three {
				fillDisk(t, filepath.Join(dir, name))
			}
			for i := range 6 {
				key := fmt.Sprint(round, " full ", i)
				switch err := c.Node(three[i%3]).Cache.Set(key, value); {
				case err == nil:
					acknowledged = append(acknowledged, key) // it fitted into freed pages of raft.db
				case errors.Is(err, imdgo.ErrClosed), !errors.Is(err, imdgo.ErrUnknownOutcome) &&
					!errors.Is(err, imdgo.ErrTimeout) && !errors.Is(err, imdgo.ErrNoLeader):
					t.Fatalf("a write while the disks are full: %v", err)
				default:
					t.Log(key, err)
				}
			}
			for _, name := range three {
				freeDisk(t, filepath.Join(dir, name))
			}
			if round == 1 {
				for _, name := range three {
					c.Kill(name)
				}
				for _, name := range three {
					c.Start(name)
				}
			}
			c.WaitReady()
			ok(t, c.Converged(t.Context()))
			for _, key := range acknowledged {
				for _, name := range three {
					if _, ok := c.Node(name).Cache.Get(key); !ok {
						t.Errorf("%s has lost %s", name, key)
					}
				}
			}
		}
	})
}

// Either the node starts, or New returns an error that names the full disk. All entries are there
// when the disk has room again.
func TestNodeStartsOnAFullDisk(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	dir := filepath.Join(smallDisks(t, "disk"), "disk")
	quiet := imdgo.WithLogger(slog.New(slog.DiscardHandler))
	for round := range 3 {
		c, err := imdgo.New(imdgo.WithDataDir(dir), quiet)
		if err == nil {
			err = c.Ready(t.Context())
		}
		ok(t, err)
		for i := range round {
			if _, ok := c.Get(fmt.Sprint(i)); !ok {
				t.Errorf("entry %d is lost", i)
			}
		}
		ok(t, errors.Join(c.Set(fmt.Sprint(round), 1), c.Close()))
		fillDisk(t, dir)
		if c, err = imdgo.New(imdgo.WithDataDir(dir), quiet); err == nil {
			err = c.Close()
		} else if errors.Is(err, unix.ENOSPC) && strings.Contains(err.Error(), dir) {
			err = nil
		}
		if err != nil {
			t.Errorf("New on a full disk: %v", err)
		}
		freeDisk(t, dir)
	}
}

// noWritesEnv is set in the process that TestNodeStopsIfTheDiskAcceptsNoWrites starts.
const noWritesEnv = "IMDGO_NO_WRITES_CHILD"

// Raft cannot even write its term. The node stops, and its errors name the cause. After a restart
// it has all acknowledged writes.
//
// The test sets a limit for all files of its process, so it runs in a process of its own.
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
	// A write beyond the limit sends a signal, which would end the process.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, unix.SIGXFSZ)
	defer signal.Stop(signals)
	var limit unix.Rlimit
	ok(t, unix.Getrlimit(unix.RLIMIT_FSIZE, &limit))
	ok(t, unix.Setrlimit(unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: 0, Max: limit.Max}))
	err = c.Set("meanwhile", 1)
	if limitErr := unix.Setrlimit(unix.RLIMIT_FSIZE, &limit); limitErr != nil {
		t.Fatal(limitErr)
	}
	if !errors.Is(err, imdgo.ErrClosed) || !strings.Contains(err.Error(), "CurrentTerm") ||
		!strings.Contains(err.Error(), dir) {
		t.Errorf("a write on a disk that accepts none: %v", err)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	if c, err = imdgo.New(imdgo.WithDataDir(dir), quiet); err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ok(t, c.Ready(t.Context()))
	if _, ok := c.Get("before"); !ok {
		t.Error("an acknowledged write is lost")
	}
	if _, ok := c.Get("meanwhile"); ok {
		t.Error("a write that has failed is there")
	}
}
