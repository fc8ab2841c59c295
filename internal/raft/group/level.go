package group

import (
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// levels is a replica's part in changes of the level, see docs/design/protocol-versions.md.
type levels struct {
	proposed atomic.Uint32 // for the next entries of the home group; 0: the level of the state
	since    atomic.Int64  // the state has had its level since this time, or longer
	lowered  atomic.Uint64 // the last entry that has lowered the level
}

// ProposeLevel has the leader of the home group write its next log entries at a level.
func (r *Replica) ProposeLevel(level uint8) {
	r.fsm.levels.proposed.Store(uint32(level))
	r.followLevel()
}

// NextLevel returns the level of the next log entry, and whether the state has another one.
//
// A further group takes the level of the home group. It does not go back to the level of a state
// that is older than its own change. The schedule: the leader of a partition raises the level and
// dies. The next leader has yet to apply the raise in the home group.
func (r *Replica) NextLevel() (level uint8, changes bool) {
	own := r.State().Level()
	if level = uint8(r.fsm.levels.proposed.Load()); !r.IsHome() {
		home := r.group.cfg.Home.State
		if level = home.Level(); level < own {
			if now, at := home.LevelAt(); now != level || at <= r.fsm.levels.since.Load() {
				level = own
			}
		}
	}
	if level == 0 {
		return own, false
	}
	return level, level != own
}

// followLevel wakes an idle leader whose next entry changes the level.
func (r *Replica) followLevel() {
	if _, changes := r.NextLevel(); changes && r.IsLeader() {
		r.proposer.RequestTimestamp()
	}
}

// IsLevelSettled reports whether a node that joins now receives nothing above [Replica.NextLevel].
func (r *Replica) IsLevelSettled() bool {
	_, changes := r.NextLevel()
	return !changes && !r.hasOldSnapshot()
}

// levelChanged is called when an entry has changed the level of the state.
func (m *stateMachine) levelChanged(index uint64, from uint8) {
	if m.levels.since.Store(m.state.Clock()); m.state.Level() < from {
		if m.levels.lowered.Store(index); m.ctx.Err() == nil { // a replica that has stopped may have no Raft
			m.trim()
		}
	}
}

// hasOldSnapshot reports whether the level was lowered after the newest snapshot. Then an older
// release cannot catch up from this replica. Followers take a snapshot as well, because each of
// them may be the next leader.
func (r *Replica) hasOldSnapshot() bool {
	lowered := r.fsm.levels.lowered.Load()
	return lowered > 0 && r.snapshots.Newest().Index < lowered
}

// withholds reports whether this leader does not send an entry, because the level has been lowered
// since. Raft then sends the state instead. To trim the log would not do: it keeps entries for slow
// followers, and for the previous snapshot.
func (r *Replica) withholds(entry *raft.Log) bool {
	return entry.Type == raft.LogCommand && entry.Index <= r.fsm.complete.Load() &&
		command.LevelOf(entry.Data) > r.State().Level() && r.group.Replica() == r && r.IsLeader()
}

// expectLevel must be called before this node stores anything of a level. An older release must
// know that it cannot use the data directory.
func (g *Group) expectLevel(level uint8) error {
	if g.cfg.Home != nil {
		return g.cfg.Home.expectLevel(level)
	}
	if g.cfg.Dir == nil {
		return nil
	}
	return g.cfg.Dir.Raise(level)
}
