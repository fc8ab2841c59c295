package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

// maxElection is how long an election may take.
const maxElection = 5 * time.Second

// MaxDelay is the maximum delay of a link in each direction.
const MaxDelay = 100 * time.Millisecond

// Injector disturbs a cluster at random. Use it in one goroutine.
type Injector struct {
	cluster Cluster
	rand    *rand.Rand
	hold    time.Duration // the mean duration of a fault
	start   time.Time
	// faults are the kinds of faults in this run. With few kinds, rare combinations become frequent
	// (Groce and others, Swarm Testing, 2012).
	faults []fault
	able   []fault  // all that the cluster and its clients permit
	picked []string // the nodes of the present fault
	counts map[string]int
	log    []string

	down map[string]bool // the nodes that a fault has ended
	// If all nodes were down at the same time, their wall clocks say for how long, and which
	// versions are new. So a run either restarts all nodes or changes clocks.
	restarted, skewed bool
	// recovering is the node that has lost its memory and has not received all entries yet, or is
	// joining or leaving. If another node lost its memory meanwhile, the cluster could lose
	// acknowledged writes.
	recovering string
	amnesia    []workload.Amnesia
	outages    []workload.Outage
	dead       bool   // the newcomer has been killed for good, and the cluster may not have removed it yet
	calm       bool   // there is no other fault at the moment
	limped     bool   // see limping
	lagged     bool   // see transferToLaggingVoter
	only       bool   // the user has chosen the faults
	failure    string // see Failure
}

// New returns an injector. hold is the mean duration of a fault. The cluster has the further
// abilities because of its clients.
func New(c Cluster, r *rand.Rand, hold time.Duration, further Ability) *Injector {
	in := &Injector{
		cluster: c,
		rand:    r,
		hold:    hold,
		start:   time.Now(),
		counts:  map[string]int{},
		down:    map[string]bool{},
	}
	var able []fault
	for _, f := range all {
		if c.Can(f.needs &^ further) {
			able = append(able, f)
		}
	}
	r.Shuffle(len(able), func(i, j int) { able[i], able[j] = able[j], able[i] })
	in.able, in.faults = able, able[:1+r.IntN(len(able))]
	return in
}

// Only makes the injector use the faults whose names contain a text, instead of a random choice.
// If the cluster has no such fault, nothing disturbs it.
func (in *Injector) Only(text string) {
	in.only = true
	in.faults = slices.DeleteFunc(in.able, func(f fault) bool { return !strings.Contains(f.name, text) })
}

// Log returns a line for each fault, with the nodes that were picked for it.
func (in *Injector) Log() []string { return in.log }

// Amnesia returns the moments at which the cluster has lost all entries.
func (in *Injector) Amnesia() []workload.Amnesia { return in.amnesia }

func (in *Injector) note(name string, at time.Time) {
	in.log = append(in.log, fmt.Sprintf("%9.6f s  %s %s", at.Sub(in.start).Seconds(), name,
		strings.Join(in.picked, " ")))
}

// Run injects faults until ctx ends, one at a time or two together. It returns how many there were
// of each kind. After that, all nodes run, and the network is whole.
func (in *Injector) Run(ctx context.Context) map[string]int {
	for ctx.Err() == nil && len(in.faults) > 0 {
		var ends []func()
		for range 1 + in.rand.IntN(2) {
			f := in.faults[in.rand.IntN(len(in.faults))]
			in.picked = nil
			began := time.Now()
			in.calm = len(ends) == 0
			if end, ok := f.begin(in); ok {
				ends = append(ends, end)
				if f.name != "aimed" { // aim counts by itself
					in.count(f.name, began)
				}
			}
		}
		in.sleep(ctx, in.hold)
		for _, end := range ends {
			end()
		}
		in.picked = nil
		in.note("end", time.Now())
		in.dismissNewcomer()
		in.sleep(ctx, in.hold/2)
	}
	if in.dead {
		in.bury()
	}
	for _, a := range in.cluster.Names() {
		in.cluster.Skew(a, 0)
		in.cluster.Drift(a, 1)
	}
	return in.counts
}

// sleep waits for a random time with a mean of d. Many faults are short, and some last for an
// election.
func (in *Injector) sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(min(time.Duration(in.rand.ExpFloat64()*in.rand.ExpFloat64()*float64(d)), 20*d)):
	case <-ctx.Done():
	}
}

func (in *Injector) count(name string, at time.Time) {
	in.counts[name]++
	in.note(name, at)
}

func (in *Injector) pick(node string) string {
	in.picked = append(in.picked, node)
	return node
}

func (in *Injector) any() string {
	names := in.cluster.Names()
	return in.pick(names[in.rand.IntN(len(names))])
}

func (in *Injector) pair() (a, b string) {
	names := in.cluster.Names()
	i := in.rand.IntN(len(names))
	return in.pick(names[i]), in.pick(names[(i+1+in.rand.IntN(len(names)-1))%len(names)])
}

// leader returns the leader, or any node if there is none.
func (in *Injector) leader() string {
	if n := in.otherLeader(""); n != "" {
		return in.pick(n)
	}
	return in.any()
}

// otherLeader returns a leader other than a node, empty if there is none.
func (in *Injector) otherLeader(than string) string {
	for _, n := range in.cluster.Names() {
		if in.down[n] || n == than {
			continue
		}
		if a, ok := in.cluster.Do(n, &call.Call{Kind: call.Look, Timeout: time.Second}); ok && a.Node.Leads {
			return n
		}
	}
	return ""
}

// cut separates some nodes from the others.
func (in *Injector) cut(some []string) (func(), bool) {
	for _, a := range some {
		for _, b := range in.cluster.Names() {
			if !slices.Contains(some, b) {
				in.cluster.CutOneWay(a, b)
				in.cluster.CutOneWay(b, a)
			}
		}
	}
	return in.cluster.Heal, true
}

// end ends a node, and starts it again after the fault.
func (in *Injector) end(node string, how func(string)) (func(), bool) {
	if in.down[node] || !in.lose(node) {
		return nil, false
	}
	in.down[node] = true
	how(node)
	return func() {
		in.cluster.Start(node)
		in.down[node] = false
	}, true
}

func (in *Injector) killAll() {
	for _, n := range in.cluster.Names() {
		in.cluster.Kill(n)
	}
}

// endAll ends all nodes.
func (in *Injector) endAll(how func()) (func(), bool) {
	if in.skewed || slices.ContainsFunc(in.cluster.Names(), func(n string) bool { return in.down[n] }) {
		return nil, false
	}
	in.restarted = true
	for _, n := range in.cluster.Names() {
		in.down[n] = true
	}
	how()
	return func() {
		for _, n := range in.cluster.Names() {
			in.cluster.Start(n)
			in.down[n] = false
		}
	}, true
}

// lose reports whether a node may lose its memory, or leave the cluster.
func (in *Injector) lose(node string) bool {
	in.checkRecovery()
	if in.recovering != "" {
		return false
	}
	in.recovering = node
	return true
}

// dismissNewcomer makes the newcomer leave. The cluster must not keep a member that never returns.
func (in *Injector) dismissNewcomer() {
	for in.recovering == newcomer {
		if in.cluster.Leave(newcomer) {
			in.recovering = ""
		} else {
			in.cluster.Start(newcomer)
		}
	}
}

// checkRecovery finds out whether the node that was lost is ready again.
func (in *Injector) checkRecovery() {
	if n := in.recovering; n != "" && n != newcomer && !in.down[n] {
		if a, ok := in.cluster.Do(n, &call.Call{Kind: call.Ready, Timeout: time.Second}); ok && a.Outcome == call.Done {
			in.recovering = ""
		}
	}
}
