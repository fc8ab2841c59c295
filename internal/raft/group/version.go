package group

import (
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// versionState tracks a replica's protocol version changes; see docs/design/protocol-versions.md.
type versionState struct {
	proposed       atomic.Uint32 // version proposed in the metadata group; 0 if there is no proposal
	since          atomic.Int64  // cluster time of the last version change, or a later time if that is unknown
	downgradeIndex atomic.Uint64 // index of the last log entry that downgraded the version; 0 if none
}

// ProposeProtocolVersion makes the metadata leader write its next log entries in the given protocol version.
func (r *Replica) ProposeProtocolVersion(version uint8) {
	r.fsm.version.proposed.Store(uint32(version))
	r.wakeForVersionChange()
}

// NextProtocolVersion returns the protocol version of the next log entry, and whether it differs from the
// current version of the state.
//
// A partition group adopts the version of the metadata group, with one exception: it does not downgrade if
// this node's metadata state is older than the partition's last version change. Suppose that a partition
// leader upgrades the partition and crashes. The next leader may not have applied the upgrade in the
// metadata group yet, and must not undo it.
func (r *Replica) NextProtocolVersion() (version uint8, changes bool) {
	current := r.State().ProtocolVersion()
	if version = uint8(r.fsm.version.proposed.Load()); !r.IsMetadata() {
		metadata := r.group.cfg.Metadata.State
		if version = metadata.ProtocolVersion(); version < current {
			if latest, metadataTime := metadata.ProtocolVersionAndClock(); latest != version ||
				metadataTime <= r.fsm.version.since.Load() {
				version = current
			}
		}
	}
	if version == 0 {
		return current, false
	}
	return version, version != current
}

// wakeForVersionChange wakes an idle leader if its next entry would change the protocol version.
func (r *Replica) wakeForVersionChange() {
	if _, changes := r.NextProtocolVersion(); changes && r.IsLeader() {
		r.Proposer.RequestTimestamp()
	}
}

// IsProtocolVersionSettled reports whether no version change is pending, and the newest snapshot does not
// predate a downgrade. If so, a node that joins now needs to support only [Replica.NextProtocolVersion],
// because it will receive no data in a higher version.
func (r *Replica) IsProtocolVersionSettled() bool {
	_, changes := r.NextProtocolVersion()
	return !changes && !r.fsm.snapshotPredatesDowngrade()
}

// onProtocolVersionChange is called after the entry at index changed the state's protocol version.
func (m *stateMachine) onProtocolVersionChange(index uint64, oldVersion uint8) {
	if m.version.since.Store(m.state.Clock()); m.state.ProtocolVersion() < oldVersion {
		if m.version.downgradeIndex.Store(index); m.life.ctx.Err() == nil { // a stopped replica may have no Raft instance
			m.storage.compactor.request()
		}
	}
}

// snapshotPredatesDowngrade reports whether the protocol version was downgraded after the newest snapshot
// was taken. A node that runs an older release could not read that snapshot, so a new one is needed. That
// applies to followers too, because any of them may become the leader.
func (m *stateMachine) snapshotPredatesDowngrade() bool {
	index := m.version.downgradeIndex.Load()
	return index > 0 && m.storage.snapshots.Newest().Index < index
}

// shouldWithholdEntry reports whether this leader must not send entry to followers, because the entry is in
// a protocol version from which the group has since downgraded. Raft then sends a snapshot instead. Such
// entries can survive the compaction that follows a downgrade, which keeps entries for slow followers and
// those after the previous snapshot.
func (r *Replica) shouldWithholdEntry(entry *raft.Log) bool {
	return entry.Type == raft.LogCommand && entry.Index <= r.fsm.lastApplied.Load() &&
		command.ProtocolVersionOf(entry.Data) > r.State().ProtocolVersion() && r.group.Replica() == r && r.IsLeader()
}

// recordProtocolVersion records in the data directory that it contains data in the given protocol version,
// so that an older release can tell that it cannot use the directory. It must be called before any such
// data is stored.
func (g *Group) recordProtocolVersion(version uint8) error {
	if g.cfg.Metadata != nil {
		return g.cfg.Metadata.recordProtocolVersion(version)
	}
	if g.cfg.Dir == nil {
		return nil
	}
	return g.cfg.Dir.RaiseProtocolVersion(version)
}
