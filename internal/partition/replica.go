package partition

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// transitionTimeout is how long a node may take to persist the state of a new epoch (the partition's next
	// Raft group) before the partition continues without that node.
	transitionTimeout = 30 * time.Second
	// rowTimeout is how long a request for a newer epoch waits for this node to apply that epoch's row of
	// the placement table.
	rowTimeout = time.Second
)

// errWrongEpoch is returned for a request about an epoch other than the current one.
var errWrongEpoch = errors.New("partition epoch mismatch: its Raft group has been replaced")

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
		if _, err := p.epochs.Seal(nil); err != nil {
			p.owner.cfg.Log.Debug("failed to stop replica", "partition", p.index(), "error", err)
		}
	}
	stopCtx, cancel := context.WithTimeout(ctx, transitionTimeout)
	stopped := p.epochs.AwaitShutdown(stopCtx)
	cancel()
	if !stopped && ctx.Err() != nil {
		return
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
		p.epochs.Discard()
	case resumeFiles:
		p.epochs.HideUntilCaughtUp()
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
		r, err = p.epochs.Start(p.identity(m, next.Epoch), m.Pool(), p.epochConfig(next, action == startEmpty))
	}
	if err != nil {
		dropped := p.dropReplica(next, fmt.Errorf("starting epoch %d: %w", next.Epoch, err))
		if !dropped {
			return
		}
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
func (p *Partition) checkFailure() {
	p.lock()
	defer p.unlock()
	r := p.currentRow.Load()
	if err := p.epochs.Failure(); err != nil && r != nil {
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
	if _, err := p.epochs.Seal(nil); err != nil {
		p.owner.cfg.Log.Debug("failed to stop corrupt replica", "partition", p.index(), "error", err)
	}
	p.epochs.Discard()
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

// seal permanently stops this node's replica of an epoch, and describes its log; see [group.Epochs.Seal].
func (p *Partition) seal(ctx context.Context, epoch uint64,
	followers []processID) (report placement.Report, err error) {
	err = p.inEpoch(ctx, epoch, func() (err error) {
		report, err = p.epochs.Seal(placement.NodesOf(followers))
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
		p.epochs.Discard()
		r, err := p.epochs.StartLearner(p.identity(m, epoch), m.Pool())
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
	p.epochs.Discard()
	p.leaveCluster(0)
}

// sealForPeer seals (permanently stops) this node's replica of an epoch, and returns the result in its wire
// form.
func (p *Partition) sealForPeer(ctx context.Context, epoch uint64, followers []processID) sealResult {
	log, err := p.seal(ctx, epoch, followers)
	if err != nil {
		return sealResult{Error: err.Error(), Missing: errors.Is(err, group.ErrNoReplica), Log: log}
	}
	return sealResult{Log: log}
}

// abandon cancels the transfer of the partition to node. It runs on that node and on the partition's
// leader.
func (p *Partition) abandon(ctx context.Context, m *membership.Member, epoch uint64, node processID) error {
	if r := p.Replica(); r != nil && r.IsLeader() {
		r.Configuration.RemoveLearner(node.Node())
		return nil
	}
	return p.inEpoch(ctx, epoch, func() error {
		if self := p.owner.self(m); node != self || p.currentRow.Load().isVoter(self) || p.Replica() == nil {
			return nil
		}
		_, err := p.epochs.Seal(nil)
		p.epochs.Discard()
		return err
	})
}

// addLearner starts or continues replicating to node, and reports whether node has caught up, except for
// the latest log entries.
func (p *Partition) addLearner(epoch uint64, node processID) (caughtUp bool, err error) {
	current := p.currentRow.Load()
	r := p.Replica()
	isCurrent := current != nil && current.Epoch == epoch
	if !isCurrent || r == nil || !r.IsLeader() {
		return false, errNotLeader
	}
	return r.Configuration.AddLearner(node.Node()), nil
}

// epochDir returns the directory of an epoch, or "" without a data directory.
func (p *Partition) epochDir(epoch uint64) string { return p.owner.storage.epochDir(p.index(), epoch) }

// newestEpochOnDisk returns the newest epoch with a directory, or 0.
func (p *Partition) newestEpochOnDisk() uint64 { return p.owner.storage.newestEpoch(p.index()) }

// removeEpochDirs removes the directories of all epochs except keep.
func (p *Partition) removeEpochDirs(keep uint64) {
	if err := p.owner.storage.removeEpochs(p.index(), keep); err != nil {
		p.owner.cfg.Log.Warn("failed to remove files of previous epoch", "event", "cleanup_failed", "partition",
			p.index(), "error", err)
	}
}

// resume restarts the replica from a previous process's files. If the replica was sealed (permanently
// stopped), or the files belong to an earlier epoch or cluster, it loads the files without starting Raft, and
// returns nil, nil.
func (p *Partition) resume(m *membership.Member, next *row) (*group.Replica, error) {
	newest := p.newestEpochOnDisk()
	if newest == 0 {
		return nil, fmt.Errorf("%w: its files are missing", group.ErrNoReplica)
	}
	files := p.epochDir(newest)
	id := p.previousIdentity(m, newest)
	if id == nil && newest == next.Epoch && !group.IsSealed(files) {
		return p.epochs.Resume(p.identity(m, newest), m.Pool(), files)
	}
	if id == nil {
		id = p.identity(m, newest)
	}
	return nil, p.epochs.LoadSealed(id, files)
}

// identity returns the identity of this node's replica in an epoch. Each epoch gets its own cluster ID, so
// its replicas reject messages from other epochs.
func (p *Partition) identity(m *membership.Member, epoch uint64) *group.Identity {
	return p.identityIn(m, m.Metadata().Cluster(), m.Metadata().Incarnation, epoch)
}

// identityIn is like identity, but for the given cluster and incarnation instead of the current ones.
func (p *Partition) identityIn(m *membership.Member, cluster transport.ClusterID, incarnation transport.Incarnation,
	epoch uint64) *group.Identity {
	b := binary.BigEndian.AppendUint64(nil, uint64(cluster))
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(b, p.groupNumber), epoch)
	id := &group.Identity{Name: m.Metadata().Name, Incarnation: incarnation}
	id.SetCluster(transport.ClusterID(xxhash.Sum64(b) | 1))
	return id
}

// previousIdentity returns the identity under which an epoch's files were written in the cluster that a
// recovery has since replaced. It returns nil if the files do not date from that cluster.
func (p *Partition) previousIdentity(m *membership.Member, epoch uint64) *group.Identity {
	h := p.owner.previousProcess.Load()
	if !h.isPreviousCluster(m) {
		return nil
	}
	_, incarnation, err := h.id.Node().Split()
	if err != nil || !group.BelongsTo(p.epochDir(epoch), incarnation) {
		return nil
	}
	return p.identityIn(m, h.cluster, incarnation, epoch)
}
