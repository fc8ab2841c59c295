//go:build !unix

package logstore

import (
	"io"
	"os"
	"time"
)

// unmap tries to close a store that has panicked. Windows cannot remove a file that is mapped into memory, and only
// bbolt can unmap it. Most panics release bbolt's locks. After any other, its Close blocks forever, and is abandoned.
func unmap(store io.Closer) {
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		_ = catchPanic(store.Close) // the failure has been reported
	}()
	select {
	case <-closed:
	case <-time.After(lockTimeout):
	}
}

// unlockAndClose closes a file that bbolt may have left open after a panic.
func unlockAndClose(f *os.File) { _ = f.Close() }
