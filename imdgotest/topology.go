package imdgotest

import (
	"context"
	"sync"
	"time"
)

// edge is one direction of a link between two nodes.
type edge struct{ from, to string }

func (e edge) reverse() edge { return edge{e.to, e.from} }

// topology holds the cuts and delays of all links. No other lock is acquired while mu is held.
type topology struct {
	mu       sync.Mutex
	cuts     map[edge]bool
	isolated map[string]bool
	groups   []map[string]bool
	delays   map[edge]time.Duration
	changed  chan struct{} // closed and replaced on every change
}

func newTopology() *topology {
	t := &topology{delays: map[edge]time.Duration{}, changed: make(chan struct{})}
	t.heal()
	return t
}

// heal removes all cuts, but keeps the delays.
func (t *topology) heal() {
	t.cuts = map[edge]bool{}
	t.isolated = map[string]bool{}
	t.groups = nil
}

// update runs f under the lock, and wakes all goroutines that are waiting for a link.
func (t *topology) update(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f()
	close(t.changed)
	t.changed = make(chan struct{})
}

// isCut reports whether any of the edges is cut. The returned channel is closed on the next change.
func (t *topology) isCut(edges ...edge) (cut bool, changed <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range edges {
		cut = cut || t.edgeIsCut(e)
	}
	return cut, t.changed
}

func (t *topology) edgeIsCut(e edge) bool {
	if e.from == e.to {
		return false // a node always reaches itself
	}
	return t.cuts[e] || t.isolated[e.from] || t.isolated[e.to] || t.isSeparated(e)
}

// isSeparated reports whether the current network partition separates the two nodes of e. Nodes that are in
// no group can reach each other.
func (t *topology) isSeparated(e edge) bool {
	grouped := false
	for _, g := range t.groups {
		if g[e.from] && g[e.to] {
			return false
		}
		grouped = grouped || g[e.from] || g[e.to]
	}
	return grouped
}

// waitOpen blocks until none of the edges is cut or ctx is done, and returns ctx.Err().
func (t *topology) waitOpen(ctx context.Context, edges ...edge) error {
	for {
		cut, changed := t.isCut(edges...)
		if !cut || ctx.Err() != nil {
			return ctx.Err()
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (t *topology) delay(e edge) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.delays[e]
}

// sleepUntil sleeps until t, or returns ctx.Err() if ctx is done first. It returns immediately if t is zero
// or in the past.
func sleepUntil(ctx context.Context, t time.Time) error {
	left := time.Until(t)
	if t.IsZero() || left <= 0 {
		return ctx.Err()
	}
	timer := time.NewTimer(left)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
