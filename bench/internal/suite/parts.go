package suite

import (
	"github.com/inelpandzic/imdgo/bench/internal/system"
	"strings"
)

// The cases that are no loads.
const (
	CaseLag    = "lag"
	CaseIdle   = "idle"
	CaseMemory = "memory"
	CaseLarge  = "large"
)

// parts is what there is to do, in order.
func (r *Run) parts() []part {
	parts := append(r.localParts(), r.loads()...)
	add := func(title string, most int, w work) {
		if r.wanted(w.name) {
			parts = append(parts, part{w.name, title, most, r.eachSystem(w)})
		}
	}
	oncePerServer := func(s system.System, _ int) bool { return s.Name != "redis-wait" }
	add("from a write's return on the idle leader until a follower shows it", r.options.Rounds, work{
		name: CaseLag,
		can:  oncePerServer,
		do:   r.lag,
	})
	add("processor time of three idle nodes", r.options.Rounds, work{name: CaseIdle, can: oncePerServer, do: r.idle})
	add("memory of an entry of 16 + 100 bytes with a TTL, on each of three nodes", 1, work{
		name: CaseMemory,
		can:  oncePerServer,
		do:   r.memory,
	})
	if r.options.Large > 0 {
		large := func(s system.System, _ int) bool { return plain(s.Name) == "imdgo" || s.Name == "redis" }
		add("writes with few and with many entries resident, 512 callers on the leader", 1, work{
			name: CaseLarge,
			can:  large,
			do:   r.large,
		})
	}
	takesOver := func(s system.System, round int) bool {
		return s.Takeover > 0 && (strings.HasPrefix(s.Name, "imdgo") || round < peersFailovers)
	}
	for _, l := range r.possible(losses) {
		add(l.title+": the time until writes go on", r.options.Rounds, work{l.name, takesOver, l.hosts, r.failover(l)})
	}
	for _, l := range steadies {
		add(l.title+": elections without a fault", 1, work{
			name: l.name,
			can:  func(s system.System, _ int) bool { return s.Name == "imdgo" },
			do:   r.steady(l.callers, l.busy, l.name),
		})
	}
	return parts
}
