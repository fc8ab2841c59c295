package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// minRestartBackoff and maxRestartBackoff bound the delay before the node rejoins its cluster as a new
// incarnation, that is, under a new Raft server ID. The delay doubles each time, because whatever stopped
// one incarnation immediately is likely to stop the next one too.
const (
	minRestartBackoff = 10 * time.Millisecond
	maxRestartBackoff = 3 * time.Second
)

// supervise runs m, and starts a new incarnation whenever the current one cannot continue.
func (n *Node) supervise(ctx context.Context, m *membership.Member) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(n.failure, stop)()
	for restarts := 0; ; restarts++ {
		err := m.Run(ctx)
		if err == nil || n.failure.Err() != nil {
			return
		}
		if recovery := new(membership.Recovery); errors.As(err, &recovery) {
			if m, err = n.recoverCluster(m, recovery); err != nil {
				n.fail(err)
				return
			}
			continue
		}
		n.cfg.Logger.Warn("rejoining as a new incarnation", "event", "rejoin_started", "incarnation",
			m.Metadata().Incarnation.String(), "reason", err)
		wait.Sleep(ctx, min(maxRestartBackoff, minRestartBackoff<<min(restarts, 10)))
		if m, err = n.restart(err); err != nil {
			n.fail(err)
			return
		}
	}
}

// runMember runs the membership layer. If the node fails, runMember also stops the last incarnation: its
// state may have diverged, so it must no longer take part in the cluster.
func (n *Node) runMember(ctx context.Context, m *membership.Member) {
	defer close(n.tasks.memberStopped)
	defer func() {
		defer panics.Catch(n.fail)
		if n.failure.Err() != nil {
			n.stopIncarnation()
			n.metadata.Reset()
		}
	}()
	defer panics.Catch(n.fail)
	n.supervise(ctx, m)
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
	err := n.Failure()
	defer n.logFailure()
	unknownOutcomeErr := fmt.Errorf("%w: %w", errs.ErrUnknownOutcome, err)
	n.metadata.Writes.Close(err, unknownOutcomeErr)
	n.partitions.Close(err, unknownOutcomeErr)
	n.metadata.State.Close()
}

// logFailure logs why the node has failed, including the stack trace of a panic.
func (n *Node) logFailure() {
	err := context.Cause(n.failure)
	if p := new(panics.Error); errors.As(err, &p) {
		n.cfg.Logger.Error("node stopped after a panic; the program continues without the cache",
			"event", "node_panicked",
			"error", err, "stack", string(p.Stack))
		return
	}
	n.cfg.Logger.Error("node stopped after a failure", "event", "node_failed", "error", err)
}

// Fail stops the node with err as the reason. Other packages call it with a recovered panic.
func (n *Node) Fail(err error) { n.fail(err) }

// Context returns a context that is canceled if the node fails.
func (n *Node) Context() context.Context { return n.failure }

// Failure returns nil unless the node has failed. Otherwise, the error wraps both ErrClosed and the cause
// of the failure.
func (n *Node) Failure() error {
	if n.failure.Err() == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", errs.ErrClosed, context.Cause(n.failure))
}

// restart stops the current incarnation and starts the next one. Operations that were already sent fail
// with an unknown outcome, because their results are stored under the old incarnation. Unsent operations
// carry over to the new one.
func (n *Node) restart(reason error) (*membership.Member, error) {
	n.recordLoss(reason)
	// Keep the partition replicas if another node has recovered the cluster, because the new cluster can
	// reuse them. Also keep them if this node has given up on its cluster, because such a recovery may have
	// happened without this node knowing yet.
	retain := errors.Is(reason, lifecycle.ErrReplaced) || errors.As(reason, new(lifecycle.LossError))
	m := n.member.Load()
	if m != nil && retain {
		n.partitions.RetainReplicas(m, nil)
	}
	if m != nil && m.Metadata().Cluster() != 0 {
		n.abandoned.Store(m.HasAbandoned() && m.CheckInService() == nil) // a drained node must receive no traffic
	}
	n.stopIncarnation()
	n.process.Replaced.Clear() // a cluster that this node bootstraps replaces none, and one that it joins tells it
	n.metadata.Writes.Restart(fmt.Errorf("%w: %w", errs.ErrUnknownOutcome, reason))
	n.partitions.Restart(fmt.Errorf("%w: %w", errs.ErrUnknownOutcome, reason))
	n.metadata.State.HideUntilCaughtUp()
	n.metadata.Reset()
	if n.dir != nil {
		n.dir.Invalidate(retain)
	}
	return n.startIncarnation()
}
