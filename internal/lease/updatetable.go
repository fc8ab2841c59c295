package lease

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/wait"
)

// updateTable holds the update leases of one group, by key hash.
type updateTable struct {
	limit int

	mu        sync.Mutex // guards the fields below
	leases    map[uint64]*updateLease
	lastSweep time.Time
}

// updateLease is the right to update one key. It is granted in FIFO order.
type updateLease struct {
	holder  owner
	expires time.Time
	queue   []owner
	changed wait.Signal
}

func newUpdateTable(limit int) *updateTable {
	return &updateTable{limit: limit, leases: make(map[uint64]*updateLease)}
}

func (l *updateLease) isHeld() bool   { return time.Now().Before(l.expires) }
func (l *updateLease) isUnused() bool { return !l.isHeld() && len(l.queue) == 0 }

// await waits for the lease. If the owner already holds it, await first releases it, so that the owner
// queues behind the other waiters.
func (t *updateTable) await(ctx context.Context, hash uint64, by owner) Status {
	t.release(hash, by)
	for {
		status, next := t.acquire(hash, by)
		if status != Busy {
			return status
		}
		if !next.await(ctx) {
			t.release(hash, by)
			return Busy
		}
	}
}

// acquire tries to grant the lease to by. If it returns Busy, by stays queued until it gets the lease or
// calls release.
func (t *updateTable) acquire(hash uint64, by owner) (Status, wakeup) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.lastSweep) > time.Second { // removes the leases of dead holders
		t.lastSweep = time.Now()
		maps.DeleteFunc(t.leases, func(_ uint64, l *updateLease) bool { return l.isUnused() })
	}
	l := t.leases[hash]
	if l == nil {
		if len(t.leases) >= t.limit {
			return Denied, wakeup{}
		}
		l = new(updateLease)
		t.leases[hash] = l
	}
	if !slices.Contains(l.queue, by) {
		l.queue = append(l.queue, by)
	}
	if l.isHeld() {
		return Busy, wakeup{l.changed.Next(), l.expires}
	}
	if l.queue[0] != by {
		return Busy, wakeup{signal: l.changed.Next()}
	}
	l.queue = slices.Delete(l.queue, 0, 1)
	l.holder = by
	l.expires = time.Now().Add(updateTTL)
	l.changed.Broadcast() // wake the other waiters, so that they wait for the new expiry
	return Granted, wakeup{}
}

// release releases the owner's lease, or removes the owner from the queue.
func (t *updateTable) release(hash uint64, by owner) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.leases[hash]
	if l == nil || (l.holder != by && !slices.Contains(l.queue, by)) {
		return
	}
	if l.holder == by {
		l.holder = owner{}
		l.expires = time.Time{}
	}
	l.queue = slices.DeleteFunc(l.queue, func(o owner) bool { return o == by })
	l.changed.Broadcast()
	if l.isUnused() {
		delete(t.leases, hash)
	}
}

// isInUse reports whether a node holds or awaits the lease.
func (t *updateTable) isInUse(hash uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.leases[hash]
	return l != nil && !l.isUnused()
}
