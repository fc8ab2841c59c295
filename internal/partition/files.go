package partition

import (
	"encoding/binary"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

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
		return p.Resume(p.identity(m, newest), m.Pool(), files)
	}
	if id == nil {
		id = p.identity(m, newest)
	}
	return nil, p.LoadSealed(id, m.Pool(), files)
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
