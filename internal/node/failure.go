package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// Fail stops the node with err as the reason. Other packages call it with a recovered panic.
func (n *Node) Fail(err error) { n.fail(err) }

// Context returns a context that is canceled if the node fails.
func (n *Node) Context() context.Context { return n.failure }

// Failure returns nil unless the node has failed. Otherwise, the error wraps both ErrClosed and the cause
// of the failure.
func (n *Node) Failure() error { return failureOf(n.failure) }

// failureOf implements [Node.Failure] for a node's [Node.Context].
func failureOf(ctx context.Context) error {
	if ctx.Err() == nil {
		return nil
	}
	cause := context.Cause(ctx)
	if cause == errs.ErrClientMode { // a client is not closed; see NewClient
		return cause
	}
	return fmt.Errorf("%w: %w", errs.ErrClosed, cause)
}

// awaitFailure waits for the node to fail, and then makes all pending and future calls return an error. It
// does not wait for the incarnation to stop, because a goroutine may be blocked forever on another that
// panicked.
func (n *Node) awaitFailure(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-n.failure.Done():
	}
	defer logFailure(n.cfg.Logger, context.Cause(n.failure))
	n.rejectCalls()
}

// rejectCalls makes all pending and future calls return the node's failure.
func (n *Node) rejectCalls() {
	err := n.Failure()
	unknownOutcomeErr := fmt.Errorf("%w: %w", errs.ErrUnknownOutcome, err)
	n.metadata.Writes.Close(err, unknownOutcomeErr)
	n.partitions.Close(err, unknownOutcomeErr)
	n.metadata.State.Close()
}

// logFailure logs why the node has failed, including the stack trace of a panic.
func logFailure(log hclog.Logger, err error) {
	if p := new(panics.Error); errors.As(err, &p) {
		log.Error("node stopped after a panic; the program continues without the cache",
			"event", "node_panicked",
			"error", err, "stack", string(p.Stack))
		return
	}
	log.Error("node stopped after a failure", "event", "node_failed", "error", err)
}
