package partition

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// transitionTimeout is how long a node may take to persist the state of a new epoch (the partition's next
	// Raft group) before the partition continues without that node.
	transitionTimeout = 30 * time.Second
	// rowTimeout is how long a request for a newer epoch waits for this node to apply that epoch's row of
	// the placement table.
	rowTimeout = time.Second
	// stopPollInterval is how often a node checks whether its previous replica has stopped.
	stopPollInterval = 10 * time.Millisecond
)

// errWrongEpoch is returned for a request about an epoch other than the current one.
var errWrongEpoch = errors.New("partition epoch mismatch: its Raft group has been replaced")

// watchTable applies changes of the placement table to this node's replicas until ctx is done.
func (p *Partitions) watchTable(ctx context.Context, m *membership.Member) {
	wg := panics.Group{Fail: p.cfg.Fail} // partitions do not wait for each other
	defer wg.CatchAndWait()
	lastErr := "" // the last logged error
	for ctx.Err() == nil {
		// Until the clock is known, the node may be replaying old tables, whose rows would delete the files of later
		// epochs. The clock must be read first, because the replay can finish between the two reads.
		clock := m.Metadata().Clock()
		becameKnown := clock.NextKnown()
		caughtUp := clock.Known()
		t, _, err := p.table.load()
		if t != nil {
			failpoint.At("placement table loaded", p.cfg.Source)
		}
		if text := fmt.Sprint(err); err != nil && text != lastErr {
			p.cfg.Log.Error("rejected placement table", "event", "placement_rejected",
				"error", err)
			lastErr = text
		}
		if t != nil {
			p.changeMemory(func(m *budgetInputs) {
				m.hasPartitions = true
				m.replicated = t.Replicated
			})
		}
		if t != nil && !caughtUp {
			select {
			case <-ctx.Done():
			case <-becameKnown:
			case <-p.table.changed:
			}
			continue
		}
		if t != nil {
			all := p.ensurePartitions(len(t.Rows))
			p.applyLimits(m, t)
			if cluster := m.Metadata().Cluster(); cluster != p.tableCluster {
				for _, q := range all { // indexes restart in a new cluster
					q.ResetSeen()
				}
				p.tableCluster = cluster
			}
			for i, q := range all {
				if t.Rows[i].isPreviousCluster(m) {
					continue
				}
				if r := q.currentRow.Load(); r == nil || r.Epoch < t.Rows[i].Epoch {
					wg.Go(func() {
						q.applyRow(ctx, m, &t.Rows[i])
						q.CatchUp(ctx)
					})
				}
			}
		}
		select {
		case <-ctx.Done():
		case <-p.table.changed:
		case <-p.budgetChanged:
		case <-p.replicaFailed:
			for _, q := range p.All() {
				wg.Go(func() { q.checkFailure(m) })
			}
		}
	}
}

// applyRow applies the partition's next row of the placement table: it stops the previous epoch's replica,
// and starts the next epoch's if this node is a voter.
func (p *Partition) applyRow(ctx context.Context, m *membership.Member, next *row) {
	p.lock()
	defer p.unlock()
	if r := p.currentRow.Load(); r != nil && r.Epoch >= next.Epoch {
		return
	}
	p.transitionStart.Store(time.Now().UnixNano())
	defer p.transitionStart.Store(0)
	if p.Replica() != nil {
		if _, err := p.Seal(nil); err != nil {
			p.owner.cfg.Log.Debug("failed to stop replica", "partition", p.index(), "error", err)
		}
	}
	start := time.Now()
	for ; !p.HasShutDown() && time.Since(start) < transitionTimeout; wait.Sleep(ctx, stopPollInterval) {
		if ctx.Err() != nil {
			return
		}
	}
	local := p.takeLocalState(m, next)
	isVoter := local.isVoter
	if isVoter && local.retained >= next.Epoch {
		p.sealedEpoch.Store(next.Epoch)
	}
	var r *group.Replica
	var err error
	action := chooseTransition(next, local)
	switch action {
	case dropState, startEmpty:
		p.Discard()
	case resumeFiles:
		p.HideUntilCaughtUp()
		r, err = p.resume(m, next)
		if r == nil && err == nil && p.newestEpochOnDisk() == next.Epoch {
			p.sealedEpoch.Store(next.Epoch)
		}
	case keepState:
	}
	p.hasReplica.Store(isVoter && err == nil)
	p.currentRow.Store(next)
	p.rowApplied.Broadcast()
	p.voterHint.Store(0)
	p.cancelRequests()
	needsReplica := isVoter && r == nil && err == nil
	if needsReplica && p.sealedEpoch.Load() != next.Epoch {
		r, err = p.StartEpoch(p.identity(m, next.Epoch), m.Pool(), p.epochConfig(next, action == startEmpty))
	}
	if err != nil && !p.dropReplica(next, fmt.Errorf("starting epoch %d: %w", next.Epoch, err)) {
		return
	}
	if r != nil {
		m.RunPartition(r, next.Voters[0] == p.owner.self(m))
	}
	p.removeEpochDirs(next.Epoch)
	p.LeaderChanged()
}

// takeLocalState describes what this node has of the partition. If next is the first row that it applies in this
// cluster, that includes a retained replica; see takeRetained.
func (p *Partition) takeLocalState(m *membership.Member, next *row) localState {
	local := localState{isVoter: next.isVoter(p.owner.self(m))}
	if p.currentRow.Load() != nil {
		return local
	}
	local.retained = p.takeRetained(m, local.isVoter && next.Retained)
	if local.retained == 0 && p.owner.storage.isDurable() {
		local.mayHaveFiles = true
		local.newestOnDisk = p.newestEpochOnDisk()
	}
	return local
}

// checkFailure drops this node's replica if it failed.
func (p *Partition) checkFailure(m *membership.Member) {
	p.lock()
	defer p.unlock()
	r := p.currentRow.Load()
	if err := p.Failure(); err != nil && r != nil {
		p.dropReplica(r, err)
	}
}

// dropReplica discards a failed replica. The coordinator then starts the next epoch with the other
// replicas, and transfers the partition to this node again.
//
// If the failure is not caused by missing or corrupt data, dropReplica stops the node instead and returns
// false. In that case the disk is full or broken, or this release cannot decode a log entry, so a new
// replica would fail in the same way.
func (p *Partition) dropReplica(r *row, reason error) bool {
	if !group.IsIncomplete(reason) {
		p.currentRow.Store(nil) // keeps the coordinator from declaring the replica lost before the node stops
		p.owner.cfg.Fail(fmt.Errorf("partition %d: %w", p.index(), reason))
		return false
	}
	p.owner.cfg.Log.Warn("lost partition replica",
		"event", "replica_lost", "partition", p.index(), "error", reason)
	if _, err := p.Seal(nil); err != nil {
		p.owner.cfg.Log.Debug("failed to stop corrupt replica", "partition", p.index(), "error", err)
	}
	p.Discard()
	p.hasReplica.Store(false)
	p.sealedEpoch.Store(r.Epoch)
	p.LeaderChanged()
	return true
}

// epochConfig returns the initial state of the epoch in next.
func (p *Partition) epochConfig(next *row, isNew bool) group.Epoch {
	voters := group.NewServers(placement.NodesOf(next.Voters), nil)
	return group.Epoch{LogPosition: next.Start, Voters: voters, Empty: isNew, Dir: p.epochDir(next.Epoch)}
}

// inEpoch calls f with p locked if epoch is the current epoch. If this node is behind, inEpoch waits up to
// rowTimeout for the epoch's row.
func (p *Partition) inEpoch(ctx context.Context, epoch uint64, f func() error) error {
	ctx, cancel := context.WithTimeout(ctx, rowTimeout)
	defer cancel()
	p.rowApplied.Await(ctx, func() bool {
		r := p.currentRow.Load()
		return r != nil && r.Epoch >= epoch
	})
	p.lock()
	defer p.unlock()
	if r := p.currentRow.Load(); r == nil || r.Epoch != epoch {
		return errWrongEpoch
	}
	return f()
}

// seal permanently stops this node's replica of an epoch, and describes its log; see [group.Group.Seal].
func (p *Partition) seal(ctx context.Context, epoch uint64,
	followers []processID) (report placement.Report, err error) {
	err = p.inEpoch(ctx, epoch, func() (err error) {
		report, err = p.Seal(placement.NodesOf(followers))
		if err == nil {
			p.sealedEpoch.Store(epoch)
		}
		return err
	})
	if m := p.owner.member.Load(); m != nil {
		report.Node = p.owner.self(m)
	}
	return report, err
}

// errSealed is returned for a transfer to a node that already sealed its replica of the same epoch.
var errSealed = errors.New("replica is sealed: its Raft group is being replaced")

// startLearner starts a non-voting replica, which receives the partition's snapshot and log.
//
// If this node has sealed its replica of the epoch, startLearner returns errSealed instead of discarding the
// replica. One coordinator may have made this node a voter of the next epoch, which needs that replica.
// Another coordinator, which has not seen that change yet, may still request a new transfer.
func (p *Partition) startLearner(ctx context.Context, m *membership.Member, epoch uint64) error {
	return p.inEpoch(ctx, epoch, func() error {
		if p.currentRow.Load().isVoter(p.owner.self(m)) || p.Replica() != nil {
			return nil // a repeated request
		}
		if p.sealedEpoch.Load() == epoch {
			return errSealed
		}
		p.Discard()
		r, err := p.Start(p.identity(m, epoch), m.Pool())
		if err == nil {
			m.RunPartition(r, false)
		}
		return err
	})
}

// discard stops and deletes this node's in-memory replica.
func (p *Partition) discard() {
	p.lock()
	defer p.unlock()
	p.Detach()
	p.Stop()
	p.Discard()
	p.leaveCluster(0)
}

// ensurePartitions returns count partitions, creating them if necessary. The count changes only when the
// cluster is replaced. Keys then map to other partitions, so ensurePartitions fails the pending calls of the
// previous partitions.
func (p *Partitions) ensurePartitions(count int) []*Partition {
	previous := p.All()
	if len(previous) == count {
		return previous
	}
	for _, q := range previous {
		q.discard()
		q.removeEpochDirs(0)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, q := range previous {
		q.Writes.Close(errCountChanged, errs.ErrUnknownOutcome)
	}
	all := p.byCount[count] // reused, so that write sequence numbers continue if this count returns
	for i := len(all); i < count; i++ {
		q := newPartition(p, i)
		p.tasks.Go(func() { q.Run(p.queueCtx) })
		all = append(all, q)
	}
	for _, q := range all {
		if p.closed != nil {
			q.Writes.Close(p.closed.err, p.closed.unknownErr)
		} else {
			q.Writes.Reopen()
		}
	}
	p.byCount[count] = all
	if p.all.Swap(&all) == nil {
		close(p.ready)
	}
	return all
}

func newPartition(owner *Partitions, index int) *Partition {
	p := &Partition{owner: owner, groupNumber: uint16(index + 1), sem: make(chan struct{}, 1)}
	p.cancelRequests()
	share := owner.partitionedBytes(owner.cfg.Metadata.Budget().Total)
	budget := memory.NewBudget(share/MinCount, false) // until the table sets a limit
	budget.MaxLogEntry = budget.LogLimit
	p.Group = group.New(group.Config{
		Number:          p.groupNumber,
		Metadata:        owner.cfg.Metadata,
		Source:          owner.cfg.Source,
		Timeout:         owner.cfg.Timeout,
		Admit:           func(transport.ClusterID, transport.Incarnation) bool { return false },
		IsMember:        p.isPeer,
		MaxSnapshotSize: p.maxSnapshotSize,
		MayRespond:      owner.InContact,
		Leader:          p.leader,
		Contact:         p.lastContact,
		OnRejected:      func(forward.Leader) { p.voterHint.Add(1) },
		Budget:          budget,
		RequestMemory:   owner.RequestMemory,
		OtherLogs:       p.otherLogs,
		Fail:            func(error) { wait.Notify(owner.replicaFailed) },
		Panicked:        owner.cfg.Fail,
		Metrics:         owner.cfg.Metrics,
		Log:             owner.cfg.Log.With("partition", index),
	})
	return p
}
