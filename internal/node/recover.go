package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
)

// Recover starts a new cluster from this node's state, without the unreachable voters; see
// [membership.Member.Recover]. It returns once this node leads the new cluster.
func (n *Node) Recover(ctx context.Context) error {
	ctx, cancel := n.metadata.Writes.WithTimeout(forward.WaitForLeader(ctx))
	defer cancel()
	m := n.member.Load()
	if m == nil {
		return errors.Join(n.metadata.Writes.Err(), errs.ErrNoLeader)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(n.tasks.ctx, stop)()
	if err := m.Recover(ctx); err != nil && n.tasks.ctx.Err() != nil {
		return errs.ErrClosed
	} else if err != nil {
		return err
	}
	return n.Reads.catchUp(ctx)
}

// recoverCluster stops m, the node's member of the old cluster, and starts a new cluster from this node's
// state. It returns the member that replaces m.
func (n *Node) recoverCluster(m *membership.Member, plan *membership.Recovery) (next *membership.Member, err error) {
	var writeErr error // if the state cannot be written, the node stays in its previous cluster
	defer func() { plan.Result <- errors.Join(writeErr, err) }()
	previous := m.Metadata().Cluster()
	n.Readiness.abandoned.Store(false) // this cluster's entries survive, so reads would miss them
	n.member.Store(nil)
	n.partitions.RetainReplicas(m, plan.Survivors)
	n.partitions.stop()
	last, err := n.metadata.StopAndKeepState()
	m.Pool().Close()
	if err != nil {
		return nil, fmt.Errorf("recovering cluster: %w", err)
	}
	n.metadata.Writes.Restart(fmt.Errorf("%w: %w", errs.ErrUnknownOutcome, plan))
	id := plan.Identity
	n.metadata.State.Downgrade(plan.Protocol)
	n.cfg.Logger.Warn("recovering as a new cluster without the missing voters", "event", "cluster_recovered",
		"previous_cluster", previous.String(), "cluster", id.Cluster().String())
	failpoint.At("cluster stopped", n.cfg.Clock)
	r := recovery{Recovery: plan, previous: previous, last: last}
	writeErr = n.storage.saveRecovery(r, n.metadata)
	if errors.Is(writeErr, datadir.ErrUnfinished) {
		return nil, writeErr
	}
	if writeErr == nil {
		n.process.Recovered(previous, n.cfg.Clock.Now())
		n.Monitor.losses.recovered.Add(1)
	}
	recovered, err := n.storage.afterRecovery(r, n.metadata)
	if err != nil {
		return nil, err
	}
	return n.startIncarnationAs(recovered)
}
