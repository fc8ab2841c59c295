package imdgo

import (
	"context"
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/node"
)

// The errors of this package. Match them with errors.Is. The text of a returned error also names
// the failed operation. If the context has ended, the returned error also matches the error of the
// context.
var (
	// ErrNotFound is returned when a map has no entry under the key.
	ErrNotFound = errors.New("imdgo: not found")
	// ErrClosed is returned when the cache is closed, or is closing.
	ErrClosed = forward.ErrClosed
	// ErrNoLeader is returned when this node did not find a leader in time. The write was not sent,
	// and will never be applied.
	ErrNoLeader = forward.ErrNoLeader
	// ErrTimeout is returned when the time limit passed, and the operation certainly was not
	// applied. It will never be applied.
	ErrTimeout = forward.ErrTimeout
	// ErrUnknownOutcome is returned when a write was sent to a leader, and its result did not
	// arrive in time. The write may already be applied, be applied later, or never. It is never
	// applied twice.
	ErrUnknownOutcome = forward.ErrUnknownOutcome
	// ErrTooLarge is returned when a key, a value or a whole operation exceeds its maximum size.
	// Nothing was written.
	ErrTooLarge = errors.New("imdgo: too large")
	// ErrFull is returned when a write needs memory, and there is nothing to evict, because of the
	// policy [NoEviction]. Nothing was written.
	ErrFull = errors.New("imdgo: full")
	// ErrMapMismatch is returned when a map with this name exists, and has another type of keys or
	// another encoding of values.
	ErrMapMismatch = errors.New("imdgo: map mismatch")
	// ErrRemoved means that the cluster removed this node during a write, because another process
	// uses the same address. Give each process an address of its own. The error also matches
	// ErrUnknownOutcome.
	ErrRemoved = membership.ErrRemoved
	// ErrStale is returned when a read has the option [MaxStaleness], and this node could not reach
	// a majority of the voters in time. So it does not know whether its state is recent enough.
	ErrStale = node.ErrStale
	// ErrDiverged is returned by [Cluster.Verify] if two nodes have different entries.
	ErrDiverged = errors.New("imdgo: the nodes have diverged")
	// ErrOldMember is returned if another member runs a release of imdgo that lacks the called
	// function. The text names that member. Nothing was written. The function works when all
	// members have been updated. All functions of the first release work with all members.
	ErrOldMember = forward.ErrOldMember
	// ErrInvalid is returned when an argument or an option is not valid. The error text quotes it.
	ErrInvalid = forward.ErrInvalid
)

// invalid returns an ErrInvalid with its reason.
func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrInvalid, fmt.Errorf(format, args...))
}

// wrap adds the failed operation, and the name of the map, to an error.
func wrap(operation, mapName string, err error) error {
	if err == nil {
		return nil
	}
	if mapName == "" {
		return fmt.Errorf("%s: %w", operation, err)
	}
	return fmt.Errorf("%s in map %q: %w", operation, mapName, err)
}

// withContextErr adds the error of the context to err, if the context has ended.
func withContextErr(ctx context.Context, err error) error {
	if cause := ctx.Err(); cause != nil {
		return fmt.Errorf("%w: %w", err, cause)
	}
	return err
}

// checkCount returns an error if an operation writes too many entries.
func checkCount(entries int) error {
	if entries <= command.MaxElements {
		return nil
	}
	return fmt.Errorf("%w: one operation has %d entries, and the maximum is %d; split the entries into several calls",
		ErrTooLarge, entries, command.MaxElements)
}
