package logstore

import (
	"errors"
	"fmt"
	"runtime/debug"
)

// ErrDamaged is returned if a file does not hold the data that this package wrote.
var ErrDamaged = errors.New("damaged log")

// ErrNotStored is returned if entries are not in the log and the failed call will not add them
// later. A full disk is an example.
var ErrNotStored = errors.New("not stored")

// guarded runs f. It returns ErrDamaged if f panics or reads an unmapped address: bbolt trusts
// the page numbers and sizes in a file.
func guarded(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", ErrDamaged, p)
		}
	}()
	return f()
}

// damaged returns an ErrDamaged with details.
func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrDamaged, fmt.Errorf(format, args...))
}

func gapError(lowest, highest, first, last uint64) error {
	return fmt.Errorf("deleting log entries %d to %d would leave a gap between %d and %d", lowest, highest, first, last)
}
