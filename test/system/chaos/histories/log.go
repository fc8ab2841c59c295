package histories

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"
)

// steps are the events in the nodes' logs after which a cluster is in the middle of a change.
// Random pauses miss these milliseconds, so a pause can end at such a step.
var steps = []string{"cluster_bootstrapped", "leader_elected", "member_joined", "member_removed", "member_replaced",
	"cluster_recovered", "rejoin_started", "member_promoted", "member_demoted"}

// listener follows the log of a node.
type listener struct {
	slog.Handler
	node *node
}

// WithAttrs implements [slog.Handler].
func (l listener) WithAttrs(attrs []slog.Attr) slog.Handler {
	return listener{l.Handler.WithAttrs(attrs), l.node}
}

// Handle implements [slog.Handler].
func (l listener) Handle(ctx context.Context, r slog.Record) error {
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
	if slices.Contains(steps, event) {
		select {
		case l.node.step <- event:
		default:
		}
	}
	if event == "cluster_bootstrapped" || event == "cluster_recovered" {
		l.node.began(cluster)
	}
	switch {
	case event == "replicas_diverged":
		l.node.fail("replicas diverged: %s", replicas)
	case event == "member_replaced":
		go l.node.countVoters() // the caller holds locks
	case event == "cluster_bootstrapped" && l.node.form == byName:
		go l.node.judgeFounders(strings.Fields(members))
	case event == "entries_lost" && strings.Contains(reason, "is older than"):
		l.node.gaveWay(reason)
	}
	return err
}

// await waits for a time, or until the nodes have taken some steps. 0 steps: for the whole time.
func (w *world) await(limit time.Duration, steps int) {
	for over := time.After(limit); limit > 0; {
		select {
		case <-over:
			return
		case <-w.step:
			if steps--; steps == 0 {
				return
			}
		}
	}
}

// reached is called at each point in the code of imdgo. In fake time, work takes no time, so nobody
// would ever meet a node between two clusters.
func (w *world) reached(point string, _ any) (again bool) {
	if point == "cluster ended" {
		time.Sleep(w.between)
	}
	return false
}
