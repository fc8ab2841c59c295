package suite

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/inelpandzic/imdgo/bench/internal/system"
	"github.com/inelpandzic/imdgo/internal/testutil/testnet"
)

// CheckCases returns an error if a name in o.Cases selects no case.
func CheckCases(o Options) error {
	for _, name := range o.Cases {
		r := &Run{options: o}
		r.options.Cases = []string{name}
		if len(r.stages()) == 0 {
			return fmt.Errorf("unknown case %q", name)
		}
	}
	return nil
}

// stages returns the selected stages, in order.
func (r *Run) stages() []stage {
	stages := slices.Concat(r.readThroughStages(), r.faultStages(), r.queryStages(), r.incidentStages(),
		r.localStages(), r.loadStages())
	add := func(title string, maxRounds int, w workload) {
		if !r.selected(w.name) {
			return
		}
		s := stage{w.name, title, maxRounds, r.eachSystem(w)}
		if w.topology.needsHosts {
			s = r.needingNamespaces(s)
		}
		stages = append(stages, s)
	}
	isAnyImdgo := func(s system.System, _ int) bool { return strings.HasPrefix(s.Name, "imdgo") }
	add("CPU time of three idle nodes", r.options.Rounds, workload{name: CaseIdle, supports: isAnyImdgo, run: r.idle})
	hasFailover := func(s system.System, round int) bool {
		return s.FailoverTimeout > 0 && (isAnyImdgo(s, round) || round < peerFailoverRounds)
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

// needingNamespaces returns a stage that runs s if this process can create network namespaces. If not, it notes why.
func (r *Run) needingNamespaces(s stage) stage {
	run := s.round
	s.round = func(ctx context.Context, round int) error {
		try := new(testnet.Network)
		err := errors.Join(try.Check(host(0)), try.Close())
		if err == nil {
			return run(ctx, round)
		}
		if round == 0 {
			r.note("%s: skipped, because it needs Linux and root privileges: %v", s.name, err)
		}
		return nil
	}
	return s
}
