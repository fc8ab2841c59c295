package suite

import (
	"errors"
	"slices"
	"strings"

	"github.com/inelpandzic/imdgo/bench/internal/system"
	"github.com/inelpandzic/imdgo/internal/testutil/testnet"
)

// The names of the cases that are not named after a [system.Op].
const (
	CaseLag    = "lag"
	CaseIdle   = "idle"
	CaseMemory = "memory"
	CaseLarge  = "large"
	CaseSize   = "size"
	CaseExpiry = "expiry"
)

// stages returns the selected stages, in order.
func (r *Run) stages() []stage {
	stages := slices.Concat(r.queryStages(), r.incidentStages(), r.localStages(), r.loadStages())
	add := func(title string, maxRounds int, w workload) {
		if r.selected(w.name) && r.canRun(w) {
			stages = append(stages, stage{w.name, title, maxRounds, r.eachSystem(w)})
		}
	}
	// These variants of Redis differ only in the client, so server-side measurements would be duplicates.
	oncePerServer := func(s system.System, _ int) bool { return s.Name != "redis-wait" && s.Name != "redis-pipelined" }
	add("from a write's return on the idle leader until a follower sees it", r.options.Rounds, workload{
		name:     CaseLag,
		supports: oncePerServer,
		run:      r.lag,
	})
	add("CPU time of three idle nodes", r.options.Rounds,
		workload{name: CaseIdle, supports: oncePerServer, run: r.idle})
	add("memory of an entry of 16 + 100 bytes with a TTL, on each of three nodes", 1, workload{
		name:     CaseMemory,
		supports: oncePerServer,
		run:      r.memory,
	})
	if r.options.Large > 0 {
		large := func(s system.System, _ int) bool { return baseName(s.Name) == "imdgo" || s.Name == "redis" }
		add("writes with few and with many entries resident, 512 callers on the leader", 1, workload{
			name:     CaseLarge,
			supports: large,
			run:      r.large,
		})
	}
	anyImdgo := func(s system.System, _ int) bool { return strings.HasPrefix(s.Name, "imdgo") }
	add("a single writer of large values", r.options.Rounds, workload{name: CaseSize, supports: anyImdgo, run: r.sizes})
	add("writes while 300,000 entries expire together", r.options.Rounds,
		workload{name: CaseExpiry, supports: anyImdgo, run: r.expiry})
	hasFailover := func(s system.System, round int) bool {
		return s.FailoverTimeout > 0 && (strings.HasPrefix(s.Name, "imdgo") || round < peerFailoverRounds)
	}
	for _, l := range leaderFailures {
		add(l.title+": time until writes resume", r.options.Rounds,
			workload{l.name, hasFailover, topology{needsHosts: l.needsHosts, needsProcesses: true}, r.failover(l)})
	}
	for _, l := range steadyCases {
		add(l.title+": elections without failures", 1, workload{
			name:     l.name,
			supports: isImdgo,
			run:      r.steady(l.callers, l.busy, l.name),
		})
	}
	add("an HTTP service while its instances are replaced", r.options.Rounds,
		workload{caseRolling, isImdgo, topology{needsProcesses: true}, r.rollingRestart})
	add("an HTTP service while the leader is killed", r.options.Rounds,
		workload{caseKill, isImdgo, topology{needsProcesses: true}, r.killLeader})
	for _, w := range r.scaleWorkloads() {
		add("writes on the leader, by number of instances", r.options.Rounds, w)
	}
	for _, w := range r.serviceWorkloads() {
		add("an HTTP service, by number of entries and memory limit in MiB", 1, w)
	}
	return stages
}

func isImdgo(s system.System, _ int) bool { return s.Name == "imdgo" }

// canRun reports whether w can run on this machine. If not, it notes the reason.
func (r *Run) canRun(w workload) bool {
	if w.topology.needsProcesses && r.options.OneProcess {
		r.note("%s: skipped, because each node needs its own process", w.name)
		return false
	}
	if w.topology.needsHosts {
		try := new(testnet.Network)
		if err := errors.Join(try.Check(host(0)), try.Close()); err != nil {
			r.note("%s: skipped, because it needs Linux and root privileges: %v", w.name, err)
			return false
		}
	}
	return true
}
