//go:build unix

package logstore

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// unmap does nothing, because a file that is mapped into memory can still be removed.
func unmap(io.Closer) {}

// unlockAndClose releases a file that bbolt may have left open after a panic. Closing alone is not enough,
// because the memory mapping keeps the lock.
func unlockAndClose(f *os.File) {
	if raw, err := f.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = unix.Flock(int(fd), unix.LOCK_UN) }) // fails if the file is closed
	}
	_ = f.Close() // fails if the file is closed
}
