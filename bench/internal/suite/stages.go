package suite

import (
	"errors"
	"slices"
	"strings"

	"github.com/inelpandzic/imdgo/bench/internal/system"
	"github.com/inelpandzic/imdgo/internal/testutil/testnet"
)

// stages returns the selected stages, in order.
func (r *Run) stages() []stage {
	stages := slices.Concat(r.readThroughStages(), r.queryStages(), r.incidentStages(), r.localStages(), r.loadStages())
	add := func(title string, maxRounds int, w workload) {
		if r.selected(w.name) && r.canRun(w) {
			stages = append(stages, stage{w.name, title, maxRounds, r.eachSystem(w)})
		}
	}
	add("CPU time of three idle nodes", r.options.Rounds, workload{name: CaseIdle, supports: isImdgo, run: r.idle})
	hasFailover := func(s system.System, round int) bool {
		return s.FailoverTimeout > 0 && (strings.HasPrefix(s.Name, "imdgo") || round < peerFailoverRounds)
	}
	for _, l := range leaderFailures {
		add(l.title+": time until writes resume", r.options.Rounds,
			workload{l.name, hasFailover, topology{needsHosts: l.needsHosts}, r.failover(l)})
	}
	for _, w := range r.serviceWorkloads() {
		add("an HTTP service, by number of entries and memory limit in MiB", 1, w)
	}
	return stages
}

func isImdgo(s system.System, _ int) bool { return baseName(s.Name) == "imdgo" }

func isClustered(s system.System, _ int) bool { return !s.Local }

// canRun reports whether w can run on this machine. If not, it notes the reason.
func (r *Run) canRun(w workload) bool {
	if w.topology.needsHosts {
		try := new(testnet.Network)
		if err := errors.Join(try.Check(host(0)), try.Close()); err != nil {
			r.note("%s: skipped, because it needs Linux and root privileges: %v", w.name, err)
			return false
		}
	}
	return true
}
