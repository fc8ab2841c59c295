package imdgo

import (
	"github.com/inelpandzic/imdgo/internal/errs"
)

// The errors of this package. Match them with errors.Is. The text of a returned error also names
// the failed operation. If the context has ended, the returned error also matches the error of the
// context.
var (
	// ErrNotFound is returned when a map has no entry under the key.
	ErrNotFound = errs.ErrNotFound
	// ErrClosed is returned when the cache is closed, or is closing.
	ErrClosed = errs.ErrClosed
	// ErrNoLeader is returned when this node did not find a leader in time. The write was not sent,
	// and will never be applied.
	ErrNoLeader = errs.ErrNoLeader
	// ErrTimeout is returned when the time limit passed, and the operation certainly was not
	// applied. It will never be applied.
	ErrTimeout = errs.ErrTimeout
	// ErrUnknownOutcome is returned when a write was sent to a leader, and its result did not
	// arrive in time. The write may already be applied, be applied later, or never. It is never
	// applied twice.
	ErrUnknownOutcome = errs.ErrUnknownOutcome
	// ErrTooLarge is returned when a key, a value or a whole operation exceeds its maximum size.
	// Nothing was written.
	ErrTooLarge = errs.ErrTooLarge
	// ErrFull is returned when a write needs memory, and there is nothing to evict, because of the
	// policy [NoEviction]. Nothing was written.
	ErrFull = errs.ErrFull
	// ErrMapMismatch is returned when a map with this name exists, and has another type of keys or
	// another encoding of values.
	ErrMapMismatch = errs.ErrMapMismatch
	// ErrRemoved means that the cluster removed this node during a write, because another process
	// uses the same address. Give each process an address of its own. The error also matches
	// ErrUnknownOutcome.
	ErrRemoved = errs.ErrRemoved
	// ErrStale is returned when a read has the option [MaxStaleness], and this node could not reach
	// a majority of the voters in time. So it does not know whether its state is recent enough.
	ErrStale = errs.ErrStale
	// ErrAborted is returned when this node could not complete a [Map.Snapshot]. A new one may succeed.
	ErrAborted = errs.ErrAborted
	// ErrRejected is returned when the cluster's current state does not permit an operator's request,
	// such as [Cluster.Remove] of a live member. Nothing was changed.
	ErrRejected = errs.ErrRejected
	// ErrDiverged is returned by [Cluster.Verify] if two nodes have different entries.
	ErrDiverged = errs.ErrDiverged
	// ErrInvalid is returned when an argument or an option is not valid. The error text quotes it.
	ErrInvalid = errs.ErrInvalid
)

// DeleteEntry makes [Map.Update] remove the entry. No method returns it.
//
//nolint:staticcheck // ST1012: like fs.SkipDir, it is a signal rather than a failure
var DeleteEntry = errs.ErrDeleteEntry
