// Package errs defines the sentinel errors that package imdgo exports, so that every layer can
// return them, and the helpers that wrap them.
package errs

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// Package imdgo documents these errors.
var (
	ErrNotFound       = errors.New("imdgo: not found")
	ErrClosed         = errors.New("imdgo: closed")
	ErrNoLeader       = errors.New("imdgo: no leader")
	ErrTimeout        = errors.New("imdgo: timeout")
	ErrUnknownOutcome = errors.New("imdgo: unknown outcome")
	ErrTooLarge       = errors.New("imdgo: too large")
	ErrFull           = errors.New("imdgo: full")
	ErrMapMismatch    = errors.New("imdgo: map mismatch")
	ErrRemoved        = errors.New("imdgo: removed from the cluster")
	ErrStale          = errors.New("imdgo: stale")
	ErrAborted        = errors.New("imdgo: aborted")
	ErrRejected       = errors.New("imdgo: rejected")
	ErrDiverged       = errors.New("imdgo: replicas have diverged")
	ErrInvalid        = errors.New("imdgo: invalid")
	ErrDeleteEntry    = errors.New("imdgo: entry deletion requested")
)

// ErrCanceled takes the place of ErrTimeout if the caller has canceled its context.
var ErrCanceled = fmt.Errorf("imdgo: %w", context.Canceled)

// ErrClientMode is returned for a call that only a member can serve.
var ErrClientMode = fmt.Errorf("imdgo: %w in client mode", errors.ErrUnsupported)

// ErrOldMember is returned for an operation that needs a later protocol version than some member
// supports. The operation was not applied. No operation of version 1 can return it.
var ErrOldMember = errors.New("imdgo: a member runs an older release")

// ErrSkipped is returned for an optional write that was given up in favor of others.
var ErrSkipped = errors.New("skipped, because values are loaded faster than they can be replicated")

// ErrQuorumLost is the cause of a call that failed fast. It is wrapped together with ErrNoLeader, or with
// ErrUnknownOutcome if the call was sent.
var ErrQuorumLost = errors.New("the cluster has lost its quorum")

// ErrNoCluster takes the place of ErrQuorumLost on a node that has searched for a cluster in vain.
var ErrNoCluster = errors.New("this instance has found no cluster")

// ErrGoexit is returned if an application callback calls runtime.Goexit.
var ErrGoexit = Invalidf("callback called runtime.Goexit, for example through t.FailNow")

// Invalidf returns an error that wraps [ErrInvalid] and the formatted cause.
func Invalidf(format string, args ...any) error {
	return Shorten(fmt.Errorf("%w: %w", ErrInvalid, fmt.Errorf(format, args...)))
}

// Wrap prefixes err with the operation and, if it is not empty, the map name. It returns nil if err
// is nil. The map is the object of an operation that has none: `opening map "m"`, but `setting entry in map "m"`.
func Wrap(operation, mapName string, err error) error {
	if err == nil {
		return nil
	}
	if mapName == "" {
		return Shorten(fmt.Errorf("%s: %w", operation, err))
	}
	if !strings.Contains(operation, " ") {
		return Shorten(fmt.Errorf("%s map %q: %w", operation, mapName, err))
	}
	return Shorten(fmt.Errorf("%s in map %q: %w", operation, mapName, err))
}

// WithContext is [WithCause] with the error of ctx.
func WithContext(ctx context.Context, err error) error { return WithCause(err, ctx.Err()) }

// WithCause returns an error that wraps err and cause, the reason why a caller stopped waiting, which may be nil.
// A cancellation is not a timeout, so it turns [ErrTimeout] into [ErrCanceled].
func WithCause(err, cause error) error {
	switch {
	case cause == nil:
		return err
	case errors.Is(cause, guard.ErrBadContext) && !errors.Is(err, ErrUnknownOutcome):
		return Invalidf("%w", cause)
	case err == ErrTimeout && errors.Is(cause, context.Canceled):
		return ErrCanceled
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// IsInterrupted reports whether err is [ErrTimeout] or [ErrCanceled].
func IsInterrupted(err error) bool { return errors.Is(err, ErrTimeout) || errors.Is(err, ErrCanceled) }

// Catch recovers a panic, stops the node by calling fail, and reports the panic in *err as
// [ErrClosed]. It is for functions that run on a caller's goroutine, and must be deferred directly.
// See [panics.Catch].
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

// NotSent converts an error from a preliminary step, such as applying a map's options, into the error of the write
// that was waiting for it. The outcome of that step may be unknown, but the write was definitely not sent.
func NotSent(err error) error {
	switch {
	case !errors.Is(err, ErrUnknownOutcome):
		return err
	case errors.Is(err, ErrClosed):
		return ErrClosed
	case errors.Is(err, ErrQuorumLost):
		return fmt.Errorf("%w: %w", ErrNoLeader, ErrQuorumLost)
	case errors.Is(err, ErrNoCluster):
		return fmt.Errorf("%w: %w", ErrNoLeader, ErrNoCluster)
	case errors.Is(err, context.Canceled):
		return ErrCanceled
	}
	return fmt.Errorf("%w: %v", ErrTimeout, err)
}
