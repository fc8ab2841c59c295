//go:build unix

package datadir

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// lockPause is the time between two attempts to lock a directory.
const lockPause = 20 * time.Millisecond

// Sync writes to disk which files have been created, renamed and removed in a directory.
func Sync(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// lockDirectory keeps other processes from using the directory until the lock is closed. The
// lock of raft.db does not help while that file is being removed.
func lockDirectory(path string, timeout time.Duration) (*os.File, error) {
	d, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	for end := time.Now().Add(timeout); ; time.Sleep(lockPause) {
		err = unix.Flock(int(d.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		switch {
		case err == nil:
			return d, nil
		case !errors.Is(err, unix.EWOULDBLOCK):
			return nil, errors.Join(fmt.Errorf("locking %s: %w", path, err), d.Close())
		case time.Now().After(end):
			return nil, errors.Join(fmt.Errorf("data directory %s: another process is using it", path), d.Close())
		}
	}
}
