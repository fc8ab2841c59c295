package logstore

import (
	"errors"
	"fmt"
	"runtime/debug"
)

// ErrCorrupt indicates that a file does not contain the data that this package wrote.
var ErrCorrupt = errors.New("corrupt log")

// ErrNotStored indicates that an append definitely did not take effect, for example because the disk is
// full.
var ErrNotStored = errors.New("log entries not stored")

// catchPanic runs f and converts a panic or memory fault into ErrCorrupt. Both can happen because bbolt
// trusts the page numbers and sizes in a file.
func catchPanic(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", ErrCorrupt, p)
		}
	}()
	return f()
}

// corruptf returns a formatted error that wraps ErrCorrupt.
func corruptf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrCorrupt, fmt.Errorf(format, args...))
}

// gapError returns the error for deleting entries from the middle of a log that holds first to last.
func gapError(lowest, highest, first, last uint64) error {
	return fmt.Errorf("deleting log entries %d to %d would leave a gap between %d and %d", lowest, highest, first, last)
}
