//go:build unix

package datadir

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// lockRetryInterval is the time between attempts to lock a directory.
const lockRetryInterval = 20 * time.Millisecond

// Sync syncs a directory, which makes the creation, renaming and removal of its files durable.
func Sync(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// lockDirectory locks the directory against other processes until the returned file is closed. The lock on
// raft.db is not enough, because that file is sometimes removed.
func lockDirectory(path string, timeout time.Duration) (*os.File, error) {
	d, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	deadline := time.Now().Add(timeout)
	for {
		err = unix.Flock(int(d.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		switch {
		case err == nil:
			return d, nil
		case !errors.Is(err, unix.EWOULDBLOCK):
			return nil, errors.Join(fmt.Errorf("locking %s: %w", path, err), d.Close())
		case time.Now().After(deadline):
			return nil, errors.Join(fmt.Errorf("data directory %s: locked by another process", path), d.Close())
		}
		time.Sleep(lockRetryInterval)
	}
}
