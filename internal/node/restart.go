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
		if plan := new(membership.Recovery); errors.As(err, &plan) {
			m, err = n.recoverCluster(m, plan)
			if err != nil {
				n.fail(err)
				return
			}
			continue
		}
		n.cfg.Logger.Warn("rejoining as a new incarnation", "event", "rejoin_started", "incarnation",
			m.Metadata().Incarnation.String(), "reason", err)
		wait.Sleep(ctx, min(maxRestartBackoff, minRestartBackoff<<min(restarts, 10)))
		m, err = n.restart(err)
		if err != nil {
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

// restart stops the current incarnation and starts the next one. Operations that were already sent fail
// with an unknown outcome, because their results are stored under the old incarnation. Unsent operations
// carry over to the new one.
func (n *Node) restart(reason error) (*membership.Member, error) {
	n.Monitor.recordLoss(reason)
	// Keep the partition replicas if another node has recovered the cluster, because the new cluster can
	// reuse them. Also keep them if this node has given up on its cluster, because such a recovery may have
	// happened without this node knowing yet.
	retain := errors.Is(reason, lifecycle.ErrReplaced) || errors.As(reason, new(lifecycle.LossError))
	m := n.member.Load()
	if m != nil && retain {
		n.partitions.RetainReplicas(m, nil)
	}
	if m != nil && m.Metadata().Cluster() != 0 {
		// A drained node must receive no traffic.
		n.Readiness.abandoned.Store(m.HasAbandoned() && m.CheckInService() == nil)
	}
	n.stopIncarnation()
	n.process.Replaced.Clear() // a cluster that this node bootstraps replaces none, and one that it joins tells it
	n.metadata.Writes.Restart(fmt.Errorf("%w: %w", errs.ErrUnknownOutcome, reason))
	n.partitions.Restart(fmt.Errorf("%w: %w", errs.ErrUnknownOutcome, reason))
	n.metadata.State.HideUntilCaughtUp()
	n.metadata.Reset()
	n.storage.invalidate(retain)
	return n.startIncarnation()
}
