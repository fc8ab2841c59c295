package histories

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"
)

// stepEvents lists the log events that occur in the middle of a membership change. A random pause rarely
// ends within those few milliseconds, so the planner can end a pause at such an event instead.
var stepEvents = []string{"cluster_bootstrapped", "leader_elected", "member_joined", "member_removed",
	"member_replaced",
	"cluster_recovered", "rejoin_started", "member_promoted", "member_demoted"}

// nameTaken is part of the reason that a duplicate logs when it leaves its cluster.
const nameTaken = "resolves to another process"

// logObserver observes a node's log.
type logObserver struct {
	slog.Handler
	node *node
}

// WithAttrs implements [slog.Handler].
func (l logObserver) WithAttrs(attrs []slog.Attr) slog.Handler {
	return logObserver{l.Handler.WithAttrs(attrs), l.node}
}

// Handle implements [slog.Handler].
func (l logObserver) Handle(ctx context.Context, r slog.Record) error {
	err := l.Handler.Handle(ctx, r)
	attrs := map[string]string{}
	for a := range r.Attrs {
		attrs[a.Key] = a.Value.String()
	}
	event := attrs["event"]
	if slices.Contains(stepEvents, event) {
		select {
		case l.node.stepLogged <- event:
		default:
		}
	}
	// The node logs while holding locks that its methods need.
	switch n := l.node; event {
	case "replicas_diverged":
		n.fail("replicas diverged: %s", attrs["replicas"])
	case "cluster_bootstrapped", "cluster_recovered":
		n.observers.Go(func() {
			n.recordFormation(attrs["cluster"], attrs["previous_cluster"], strings.Fields(attrs["members"]))
		})
	case "partition_memory_reserved":
		n.hasPartitions.Store(true)
	case "member_joined":
		n.recordJoin(attrs["node"])
	case "member_left", "member_removed":
		n.recordRemoval(attrs["node"])
	case "member_replaced":
		n.recordRemoval(attrs["previous_node"])
		n.observers.Go(n.recordView)
	case "rejoin_started":
		n.observers.Go(func() { n.recordRestart(attrs["reason"]) })
	case "entries_lost":
		if strings.Contains(attrs["reason"], "is older than") {
			n.recordMerge(attrs["reason"])
		}
	}
	return err
}

// recordRestart records an exit if a running node is about to end its incarnation in a way that counts as a crash.
func (n *node) recordRestart(reason string) {
	cache := n.process()
	if cache == nil {
		return
	}
	last := n.viewOf(cache)
	// Excuse: this voter counts toward the loss of a majority; see docs/failures.md#voters-that-count-as-crashed.
	// Harness: any fault of the right kind since the start of its process explains it, however short.
	if n.countsAsCrash(last.id, reason) {
		n.recordExit(last)
	}
	if strings.Contains(reason, nameTaken) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.duplicates = append(n.duplicates, last)
	}
}

// countsAsCrash reports whether a voter counts as crashed if it ends the incarnation id for the logged reason: it has
// given up on its bootstrapper before it received any entries, or its address belongs to a duplicate. The node may be
// wrong about either, so a fault since the start of its process must explain it.
func (n *node) countsAsCrash(id, reason string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.running[n]
	if p == nil {
		return false
	}
	lifetime := span{p.started, time.Since(n.start)}
	wasStale := slices.ContainsFunc(n.staleDNS, lifetime.overlaps)
	if strings.Contains(reason, nameTaken) {
		return wasStale
	}
	wasCut := n.wasBroken(lifetime, cut, func(l link) bool { return l.from == n })
	peerStopped := n.lastStop > 0 && n.lastStop >= p.started
	hasWritten := n.clusters[id] != ""
	hadCause := wasStale || wasCut || peerStopped
	return strings.HasPrefix(reason, "bootstrapper ") && !hasWritten && hadCause
}

// await waits until the timeout or, if steps is positive, until the nodes have logged that many of the events in
// stepEvents.
func (w *world) await(timeout time.Duration, steps int) {
	for deadline := time.After(timeout); timeout > 0; {
		select {
		case <-deadline:
			return
		case <-w.stepLogged:
			steps--
			if steps == 0 {
				return
			}
		}
	}
}

// onFailpoint is the failpoint hook. It delays a recovering node after it has stopped its old cluster.
// Computation takes no fake time, so without the delay, no request would ever reach the node before it
// starts its new cluster.
func (w *world) onFailpoint(point string, _ any) (again bool) {
	if point == "cluster stopped" {
		time.Sleep(w.recoveryDelay)
	}
	return false
}
