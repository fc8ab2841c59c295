package checkin

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv/release"
)

// stallTicks is the number of consecutive ticks for which a check-in must be overdue before that is logged. After an
// outage, all are overdue until their processes have had a tick.
const stallTicks = 3

// changeWindow is the time within which the members report one change of the cluster, each with a gap of its own.
const changeWindow = 10 * time.Second

// A Reporter logs why GetOrLoad reloads, and what to do about it.
type Reporter struct {
	Node Node
	Log  hclog.Logger

	gaps       atomic.Uint64
	gapVersion uint64                  // the version of the last gap that was seen
	lastLogged time.Time               // when a gap was last logged
	overdue    map[command.Process]int // the number of consecutive ticks
}

// explanations holds the cause and the remedy of each kind of gap.
var explanations = map[command.Loss]struct{ cause, remedy string }{
	command.ProcessVanished: {"the member crashed, was removed, or exited without Close",
		"call Cache.Close on SIGINT and SIGTERM, while a quorum is running; if the member crashed, fix the cause"},
	command.ClusterStopped: {"all members were stopped for over a minute",
		"set MaxStaleness on maps whose values may be older"},
	command.ClusterChanged: {"the cluster was recovered or replaced, or has merged with another",
		"see the events cluster_recovered and rejoin_started"},
	command.InvalidationsDropped: {"a process ran outside the cluster, or the member's invalidations were rejected",
		"see that member's events outside_cluster and invalidations_dropped"},
}

// Gaps returns the number of gaps that the reporter has seen, except routine ones. It may be called concurrently with
// Report.
func (r *Reporter) Gaps() uint64 { return r.gaps.Load() }

// Report logs each cause of new gaps, and each check-in that has stalled, once. Call it about once a second.
func (r *Reporter) Report() {
	now, known := r.Node.Time()
	if !known || r.Node.Outage() != 0 { // the fault may be this node's own, and other events describe it
		r.overdue = nil
		return
	}
	c := r.Node.Coverage()
	r.reportGaps(c.Gaps, now)
	r.reportStalls(c.CheckIns, now)
}

func (r *Reporter) reportGaps(gaps []fsm.Gap, now int64) {
	var change *fsm.Gap
	for _, g := range gaps {
		isRecent := now-g.End < int64(fsm.StalenessBound)
		if g.Version <= r.gapVersion || !isRecent {
			continue
		}
		r.gapVersion = g.Version
		if subject, isRoutine := g.Routine(); isRoutine {
			r.logRoutine(subject)
			continue
		}
		r.gaps.Add(1)
		if g.Loss == command.ClusterChanged {
			change = &g
		} else {
			r.logGap(g)
		}
	}
	if change != nil && time.Since(r.lastLogged) > changeWindow { // it adds nothing to the crash that caused it
		r.logGap(*change)
	}
}

func (r *Reporter) logRoutine(subject string) {
	name, isRelease := strings.CutPrefix(subject, release.SubjectPrefix)
	if isRelease {
		r.Log.Info("a release has ended, so GetOrLoad reloads each older entry once",
			"event", "release_ended", "release", name)
		return
	}
	r.Log.Info("the TTL of a map has changed, so GetOrLoad reloads each older entry once", "event", "ttl_changed")
}

func (r *Reporter) logGap(g fsm.Gap) {
	r.lastLogged = time.Now()
	e := explanations[g.Loss]
	r.Log.Warn("invalidations may have been lost, so GetOrLoad reloads each older entry once",
		"event", "invalidation_gap", "member", g.Process.Member, "cause", e.cause, "remedy", e.remedy)
}

func (r *Reporter) reportStalls(checkIns []fsm.CheckIn, now int64) {
	grace := int64(fsm.GracePeriod(fsm.StalenessBound))
	previous := r.overdue
	r.overdue = nil
	for _, in := range checkIns {
		if now-in.Through < grace {
			continue
		}
		if r.Node.ReportsOutsider(in.Member) { // the member is healthy, and its own event names the cause
			continue
		}
		if r.overdue == nil {
			r.overdue = make(map[command.Process]int)
		}
		r.overdue[in.Process] = previous[in.Process] + 1
		if r.overdue[in.Process] == stallTicks {
			r.Log.Warn("member has not confirmed its invalidations, so GetOrLoad reloads each entry once a minute",
				"event", "check_in_overdue", "member", in.Member,
				"age", time.Duration(now-in.Through).Round(time.Second),
				"remedy", "restart or reconnect the member; if it is permanently gone, remove it from the cluster")
		}
	}
}
