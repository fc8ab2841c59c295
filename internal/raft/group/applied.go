package group

import (
	"context"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// HasApplied reports whether this replica has applied the command at index. For Raft's internal entries,
// such as barriers, it returns false until a later command is applied. It takes no lock, so it does not
// wait for an apply in progress.
func (r *Replica) HasApplied(index uint64) bool { return r.fsm.hasApplied(index) }

// AwaitApplied waits until this replica has applied the command at index. It returns false if ctx is done
// or the replica stops first.
func (r *Replica) AwaitApplied(ctx context.Context, index uint64) bool {
	return r.fsm.awaitApplied(ctx, index)
}

// hasApplied reports whether the state includes the command at index. It takes no lock.
func (m *stateMachine) hasApplied(index uint64) bool {
	return !m.stateDropped.Load() && m.lastApplied.Load() >= index
}

// awaitApplied waits until the state includes the command at index. It returns false if ctx is done or the replica
// stops first.
func (m *stateMachine) awaitApplied(ctx context.Context, index uint64) bool {
	for !m.hasApplied(index) {
		advanced := m.advanced.Next()
		if m.hasApplied(index) {
			break
		}
		select {
		case <-advanced:
		case <-ctx.Done():
			return false
		case <-m.life.ctx.Done():
			return false
		}
	}
	return true
}

// seenIndex is the highest log index whose effects local readers may have seen. It is kept in the Group and
// not in the Replica, because callers still hold the values that they have read after the replica is
// replaced.
type seenIndex struct {
	cluster transport.ClusterID
	index   atomic.Uint64
}

// Seen returns the highest log index whose effects local readers may have seen, and the cluster that it
// belongs to.
func (g *Group) Seen() (cluster transport.ClusterID, index uint64) {
	if s := g.seenIndex.Load(); s != nil {
		return s.cluster, s.index.Load()
	}
	return 0, 0
}

// ResetSeen resets the index that [Group.Seen] returns. It is called when the group starts over with a new
// log, whose indexes are unrelated to the old ones.
func (g *Group) ResetSeen() { g.seenIndex.Store(nil) }

// advanceSeen records that local readers may see the effects of the log entry at index from now on.
func (g *Group) advanceSeen(cluster transport.ClusterID, index uint64) {
	for {
		s := g.seenIndex.Load()
		if s == nil || s.cluster != cluster {
			next := &seenIndex{cluster: cluster}
			next.index.Store(index)
			if g.seenIndex.CompareAndSwap(s, next) {
				return
			}
			continue
		}
		if known := s.index.Load(); known >= index || s.index.CompareAndSwap(known, index) {
			return
		}
	}
}

// markSeenFunc returns the callback through which a replica calls advanceSeen. In a partition group, the
// callback records no cluster ID, because the log indexes keep growing from one [Epoch] to the next.
func (g *Group) markSeenFunc(id *Identity) func(index uint64) {
	if g.cfg.Metadata != nil {
		return g.MarkSeen
	}
	return func(index uint64) { g.advanceSeen(id.Cluster(), index) }
}
