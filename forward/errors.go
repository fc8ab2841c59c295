package forward

import (
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/panics"
)

var (
	// ErrClosed is returned when the node is closed, or is closing.
	ErrClosed = errors.New("imdgo: closed")
	// ErrNoLeader is returned when no leader was known for as long as the caller waited.
	// The operation was sent to no leader, and will never be applied.
	ErrNoLeader = errors.New("imdgo: no leader")
	// ErrTimeout is returned when the time was up before the operation was sent to a leader,
	// or before the leader could apply it. It was not applied, and never will be.
	ErrTimeout = errors.New("imdgo: timeout")
	// ErrUnknownOutcome is returned when an operation was sent to a leader, and this node has
	// not seen its result in time. It may be applied or not.
	ErrUnknownOutcome = errors.New("imdgo: unknown outcome")
	// ErrInvalid is returned when a leader could not decode an operation.
	ErrInvalid = errors.New("imdgo: invalid")
	// ErrOldMember is returned when an operation needs a higher level than its group has. It was
	// not applied, and never will be.
	ErrOldMember = errors.New("imdgo: a member has an older release")
)

// Catch stops the node if the caller panics, and returns the panic as ErrClosed. It must be
// deferred itself, and is for functions that run on a goroutine of the user. See [panics.Catch].
func Catch(fail func(error), err *error) {
	if fail == nil {
		return
	}
	if p := recover(); p != nil {
		e := panics.New(p)
		fail(e)
		*err = fmt.Errorf("%w: %w", ErrClosed, e)
	}
}
