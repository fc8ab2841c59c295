package partition

import (
	"errors"
	"slices"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// After a lost quorum, one node can recover as a new cluster without the missing voters, and the other
// surviving nodes join it. All of them retain their replicas. The placement table still lists the IDs that
// these nodes had in the previous cluster, so the coordinator replaces the IDs. No node applies a row of
// the table until its IDs have been replaced.

// RetainReplicas makes this node keep its replicas for the cluster that replaces the current one. survivors
// lists the node IDs of the members that move to that cluster, if known. It must be called before Run
// returns.
func (p *Partitions) RetainReplicas(m *membership.Member, survivors []transport.NodeID) {
	h := &processRef{p.self(m), m.Metadata().Cluster(), survivors}
	if old := p.previousProcess.Load(); old != nil &&
		!slices.ContainsFunc(p.All(), func(q *Partition) bool { return q.hasReplica.Load() }) &&
		p.HasRetainedReplicas() {
		h = &processRef{id: old.id, cluster: old.cluster} // this cluster never adopted the replicas
	}
	p.previousProcess.Store(h)
	p.retainOnStop.Store(true)
	if err := p.storage.savePrevious(h); err != nil {
		p.cfg.Log.Error("failed to persist the list of retained replicas; they will be lost if the node restarts "+
			"within a few seconds",
			"event", "recovery_persist_failed", "error", err)
	}
}

// HasRetainedReplicas reports whether this node holds replicas of a previous cluster in memory.
func (p *Partitions) HasRetainedReplicas() bool {
	return slices.ContainsFunc(p.All(), func(q *Partition) bool { return q.retainedEpoch.Load() > 0 })
}

// retain seals (permanently stops) this node's replica when its cluster is replaced, and keeps the state and
// log for the partition's next Raft group. It returns false if there is no complete replica.
func (p *Partition) retain() bool {
	p.lock()
	defer p.unlock()
	current := p.currentRow.Load()
	if current == nil || !p.hasReplica.Load() {
		return p.retainedEpoch.Load() > 0
	}
	if _, err := p.epochs.Seal(nil); errors.Is(err, group.ErrNoReplica) {
		return false // any other error is reported later, when the coordinator seals the replica again
	}
	p.leaveCluster(current.Epoch)
	return true
}

// retainedReplica reports whether this node retains a replica of a previous cluster, in memory or on disk,
// and returns its process ID in that cluster.
func (p *Partition) retainedReplica() (previous processID, retained bool) {
	if h := p.owner.previousProcess.Load(); h != nil {
		return h.id, p.retainedEpoch.Load() > 0 || p.newestEpochOnDisk() > 0
	}
	return "", false
}

// takeRetained returns the epoch of the replica retained in memory, or 0, and clears that record. adopted
// reports whether the new cluster's placement table assigns the retained replica to this node. If it does
// not, takeRetained deletes the replica and its files.
func (p *Partition) takeRetained(m *membership.Member, adopted bool) uint64 {
	retained := p.retainedEpoch.Swap(0)
	if adopted || !p.owner.previousProcess.Load().isPreviousCluster(m) {
		return retained
	}
	p.epochs.Discard()
	if newest := p.newestEpochOnDisk(); newest > 0 && p.previousIdentity(m, newest) != nil {
		p.removeEpochDirs(0)
	}
	return 0
}

// processRef identifies a process in one cluster's placement table.
type processRef struct {
	id        processID
	cluster   transport.ClusterID
	survivors []transport.NodeID // the members that move to the next cluster; empty if unknown
}

// isPreviousCluster reports whether r belongs to a cluster that the node has left. r may be nil.
func (r *processRef) isPreviousCluster(m *membership.Member) bool {
	return r != nil && r.cluster != m.Metadata().Cluster()
}
