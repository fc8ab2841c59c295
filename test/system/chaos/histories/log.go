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
	var event, reason, members, cluster, replicas string
	for a := range r.Attrs {
		switch a.Key {
		case "event":
			event = a.Value.String()
		case "cluster":
			cluster = a.Value.String()
		case "members":
			members = a.Value.String()
		case "replicas":
			replicas = a.Value.String()
		case "reason":
			reason = a.Value.String()
		}
	}
	if slices.Contains(stepEvents, event) {
		select {
		case l.node.stepLogged <- event:
		default:
		}
	}
	if event == "cluster_bootstrapped" || event == "cluster_recovered" {
		l.node.recordBootstrap(cluster)
	}
	switch {
	case event == "replicas_diverged":
		l.node.fail("replicas diverged: %s", replicas)
	case event == "member_replaced":
		go l.node.countVoters() // the node logs while holding locks that countVoters needs
	case event == "cluster_bootstrapped" && l.node.autoscaled:
		l.node.recordBootstrapSize(len(strings.Fields(members)))
	case event == "cluster_bootstrapped":
		go l.node.checkBootstrap(strings.Fields(members))
	case event == "entries_lost" && strings.Contains(reason, "is older than"):
		l.node.recordMerge(reason)
	}
	return err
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
