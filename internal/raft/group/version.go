package group

import (
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/proposer"
)

// Versions decides in which protocol version a leader writes its log; see docs/design/protocol-versions.md.
type Versions struct {
	node    *raftNode
	fsm     *stateMachine
	role    role
	trigger *proposer.Trigger

	proposed atomic.Uint32 // version proposed in the metadata group; 0 if there is no proposal
}

// Propose makes the metadata leader write its next log entries in the given protocol version.
func (v *Versions) Propose(version uint8) {
	v.proposed.Store(uint32(version))
	v.wakeForChange()
}

// Next returns the protocol version of the next log entry, and whether it differs from the current version of the
// state.
func (v *Versions) Next() (version uint8, changes bool) {
	current := v.fsm.state.ProtocolVersion()
	version = v.role.nextProtocolVersion(current, uint8(v.proposed.Load()), v.fsm.version.since.Load())
	if version == 0 {
		return current, false
	}
	return version, version != current
}

// wakeForChange wakes an idle leader if its next entry would change the protocol version.
func (v *Versions) wakeForChange() {
	if _, changes := v.Next(); changes && v.node.IsLeader() {
		v.trigger.RequestTimestamp()
	}
}

// IsSettled reports whether no version change is pending, and the newest snapshot does not predate a downgrade. If so,
// a node that joins now needs to support only [Versions.Next], because it will receive no data in a higher version.
func (v *Versions) IsSettled() bool {
	_, changes := v.Next()
	return !changes && !v.fsm.snapshotPredatesDowngrade()
}

// shouldWithholdEntry reports whether this leader must not send entry to followers, because the entry is in
// a protocol version from which the group has since downgraded. Raft then sends a snapshot instead. Such
// entries can survive the compaction that follows a downgrade, which keeps entries for slow followers and
// those after the previous snapshot.
func (v *Versions) shouldWithholdEntry(entry *raft.Log) bool {
	isApplied := entry.Type == raft.LogCommand && entry.Index <= v.fsm.lastApplied.Load()
	if !isApplied || command.ProtocolVersionOf(entry.Data) <= v.fsm.state.ProtocolVersion() {
		return false
	}
	return v.fsm.life.current.Load() && v.node.IsLeader() // Raft also reads the log while it starts
}
