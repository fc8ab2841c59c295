package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// minRestartPause and maxRestartPause bound the pause between two incarnations. It doubles with
// every incarnation: one that ended at once would let the next one end at once as well.
const (
	minRestartPause = 10 * time.Millisecond
	maxRestartPause = 3 * time.Second
)

// supervise runs the membership, and begins the next incarnation if one has no future.
func (n *Node) supervise(ctx context.Context, m *membership.Member) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(n.failure, stop)()
	for restarts := 0; ; restarts++ {
		err := m.Run(ctx)
		if err == nil || n.failure.Err() != nil {
			return
		}
		if errors.Is(err, membership.ErrRecover) {
			if m, err = n.goOn(m); err != nil {
				n.fail(err)
				return
			}
			continue
		}
		n.cfg.Logger.Warn("this node begins another incarnation", "event", "rejoin_started", "incarnation",
			m.Home().Incarnation.String(), "reason", err)
		wait.Pause(ctx, min(maxRestartPause, minRestartPause<<min(restarts, 10)))
		if m, err = n.restart(err); err != nil {
			n.fail(err)
			return
		}
	}
}

// runMember runs the membership. If the node fails, runMember also ends the last incarnation: the
// state of the node may differ from that of the others, so the node takes part in nothing.
func (n *Node) runMember(ctx context.Context, m *membership.Member) {
	defer close(n.tasks.memberStopped)
	defer func() {
		defer panics.Catch(n.fail)
		if n.failure.Err() != nil {
			n.endIncarnation()
			n.home.Reset()
		}
	}()
	defer panics.Catch(n.fail)
	n.supervise(ctx, m)
}

// awaitFailure ends the service of a node that cannot go on. It does not wait for the end of the
// incarnation, because a goroutine may wait for another one that has panicked.
func (n *Node) awaitFailure(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-n.failure.Done():
	}
	err := n.Failure()
	defer n.logFailure()
	unknown := fmt.Errorf("%w: %w", errs.ErrUnknownOutcome, err)
	n.home.Writes.Close(err, unknown)
	n.parts.Close(err, unknown)
	n.home.State.Close()
}

// logFailure logs the reason of the failure, and the stack of a panic.
func (n *Node) logFailure() {
	err := context.Cause(n.failure)
	if p := new(panics.Error); errors.As(err, &p) {
		n.cfg.Logger.Error("imdgo has panicked, and this node has stopped; the program goes on without the cache",
			"event", "node_panicked",
			"error", err, "stack", string(p.Stack))
		return
	}
	n.cfg.Logger.Error("this node has stopped", "event", "node_failed", "error", err)
}

// Fail stops the node because of a panic.
func (n *Node) Fail(err error) { n.fail(err) }

// Running returns a context that ends if the node stops because of a fault.
func (n *Node) Running() context.Context { return n.failure }

// Failure returns ErrClosed with the reason if the node has stopped because of a fault.
func (n *Node) Failure() error {
	if n.failure.Err() == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", errs.ErrClosed, context.Cause(n.failure))
}

// restart ends the present incarnation and begins the next one. The outcome of operations that
// were sent stays unknown, because their results are stored under the incarnation that has ended.
// Operations that were not sent go on in the next one.
func (n *Node) restart(reason error) (*membership.Member, error) {
	n.noticeLoss(reason)
	// A node may give its cluster up just before it hears that another node has gone on.
	keeps := errors.Is(reason, membership.ErrReplaced) || membership.LosesEntries(reason)
	if m := n.member.Load(); m != nil && keeps {
		n.parts.Keep(m, nil)
	}
	n.endIncarnation()
	n.endRecovery(fmt.Errorf("this node has begun another incarnation meanwhile: %w", reason))
	n.home.Writes.Restart(fmt.Errorf("%w: %w", errs.ErrUnknownOutcome, reason))
	n.parts.Restart(fmt.Errorf("%w: %w", errs.ErrUnknownOutcome, reason))
	n.home.State.HideOlder()
	n.home.Reset()
	if n.dir != nil {
		n.dir.Invalidate(keeps)
	}
	return n.begin()
}
