package group

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// arrival wakes callers that wait for a log entry. Without callers it costs one atomic load for
// each entry.
type arrival struct {
	callers atomic.Int32

	mu      sync.Mutex // guards changed
	changed chan struct{}
}

// next returns a channel that is closed when another entry has been applied.
func (a *arrival) next() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.changed == nil {
		a.changed = make(chan struct{})
	}
	return a.changed
}

// notify wakes all callers.
func (a *arrival) notify() {
	if a.callers.Load() == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.changed != nil {
		close(a.changed)
		a.changed = nil
	}
}

// HasApplied reports whether this replica has applied the log entry at an index. Raft's own entries
// do not count. HasApplied takes no lock, so it does not wait for the entry that is being applied.
func (r *Replica) HasApplied(index uint64) bool {
	return r.HasState() && r.fsm.complete.Load() >= index
}

// AwaitApplied waits until this replica has applied the log entry at an index. It returns false if
// ctx or the replica has ended before.
func (r *Replica) AwaitApplied(ctx context.Context, index uint64) bool {
	a := &r.fsm.arrival
	a.callers.Add(1) // before the look at the state: an entry that is applied from now on wakes this caller
	defer a.callers.Add(-1)
	for {
		changed := a.next()
		if r.HasApplied(index) {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		case <-r.ctx.Done():
			return false
		}
	}
}

// seen is the newest log entry whose effects readers on this node may have seen. It outlives the
// replica: callers keep what they have read when the node begins another incarnation.
type seen struct {
	cluster transport.ClusterID
	index   atomic.Uint64
}

// Seen returns the newest log entry whose effects readers on this node may have seen, and its
// cluster.
func (g *Group) Seen() (cluster transport.ClusterID, index uint64) {
	if s := g.seen.Load(); s != nil {
		return s.cluster, s.index.Load()
	}
	return 0, 0
}

// ForgetSeen forgets what readers have seen, because the log begins again.
func (g *Group) ForgetSeen() { g.seen.Store(nil) }

// show records that readers are about to see an entry.
func (g *Group) show(cluster transport.ClusterID, index uint64) {
	for {
		s := g.seen.Load()
		if s == nil || s.cluster != cluster {
			next := &seen{cluster: cluster}
			next.index.Store(index)
			if g.seen.CompareAndSwap(s, next) {
				return
			}
			continue
		}
		if known := s.index.Load(); known >= index || s.index.CompareAndSwap(known, index) {
			return
		}
	}
}

// showIn returns the function with which a replica calls show. The indexes of a further group never
// begin again, so its generations do not matter.
func (g *Group) showIn(id *Identity) func(index uint64) {
	if g.cfg.Home != nil {
		return g.Saw
	}
	return func(index uint64) { g.show(id.Cluster(), index) }
}
