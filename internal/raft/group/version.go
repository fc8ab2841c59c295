package group

import (
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// Versions decides in which protocol version a leader writes its log; see docs/design/protocol-versions.md.
type Versions struct {
	replica *Replica

	proposed       atomic.Uint32 // version proposed in the metadata group; 0 if there is no proposal
	changedAt      atomic.Int64  // cluster time of the last version change, or a later time if that is unknown
	downgradeIndex atomic.Uint64 // index of the last log entry that downgraded the version; 0 if none
}

// Propose makes the metadata leader write its next log entries in the given protocol version.
func (v *Versions) Propose(version uint8) {
	v.proposed.Store(uint32(version))
	v.wakeForChange()
}

// Next returns the protocol version of the next log entry, and whether it differs from the current version of the
// state.
func (v *Versions) Next() (version uint8, changes bool) {
	current := v.replica.State().ProtocolVersion()
	version = v.replica.group.role.nextProtocolVersion(current, uint8(v.proposed.Load()), v.changedAt.Load())
	if version == 0 {
		return current, false
	}
	return version, version != current
}

// wakeForChange wakes an idle leader if its next entry would change the protocol version.
func (v *Versions) wakeForChange() {
	if _, changes := v.Next(); changes && v.replica.IsLeader() {
		v.replica.trigger.RequestTimestamp()
	}
}

// IsSettled reports whether no version change is pending, and the newest snapshot does not predate a downgrade. If so,
// a node that joins now needs to support only [Versions.Next], because it will receive no data in a higher version.
func (v *Versions) IsSettled() bool {
	_, changes := v.Next()
	return !changes && !v.snapshotPredatesDowngrade()
}

// shouldWithholdEntry reports whether this leader must not send entry to followers, because the entry is in
// a protocol version from which the group has since downgraded. Raft then sends a snapshot instead. Such
// entries can survive the compaction that follows a downgrade, which keeps entries for slow followers and
// those after the previous snapshot.
func (v *Versions) shouldWithholdEntry(entry *raft.Log) bool {
	r := v.replica
	isApplied := entry.Type == raft.LogCommand && entry.Index <= r.fsm.lastApplied.Load()
	if !isApplied || command.ProtocolVersionOf(entry.Data) <= r.State().ProtocolVersion() {
		return false
	}
	return r.isCurrent() && r.IsLeader() // Raft also reads the log while it starts
}

// onChange is called after the entry at index changed the state's protocol version.
func (v *Versions) onChange(index uint64, oldVersion uint8) {
	r := v.replica
	v.changedAt.Store(r.State().Clock())
	if r.State().ProtocolVersion() < oldVersion {
		v.downgradeIndex.Store(index)
		if r.life.ctx.Err() == nil { // a stopped replica may have no Raft instance
			r.compactor.request()
		}
	}
}

// snapshotPredatesDowngrade reports whether the protocol version was downgraded after the newest snapshot
// was taken. A node that runs an older release could not read that snapshot, so a new one is needed. That
// applies to followers too, because any of them may become the leader.
func (v *Versions) snapshotPredatesDowngrade() bool {
	index := v.downgradeIndex.Load()
	return index > 0 && v.replica.snapshots.Newest().Index < index
}
