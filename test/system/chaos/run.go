package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
	"github.com/inelpandzic/imdgo/test/system/chaos/faults"
	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

// plan holds the parameters of a run, which are derived from its random seed.
type plan struct {
	Seed          uint64
	Nodes         int
	Durable       bool  // the nodes have data directories
	Budget        int64 // per node, in bytes
	Workloads     []string
	Pace          time.Duration // the mean pause between two calls of a client
	FaultDuration time.Duration // the mean duration of a fault
	Latency       time.Duration // one-way network latency
	Bandwidth     int           // of a simulated node, in bytes per second; 0 is unlimited
	DiskLatency   time.Duration // how long a disk takes to store entries
	Jumps         bool          // clocks may jump ahead, which shortens TTLs
	Length        time.Duration // how long faults are injected
	DataLoss      bool          // the cluster occasionally loses all entries
	MixedReleases bool          // each simulated process runs a random release
	FaultFilter   string        // selects faults by a substring of their names; empty selects a random subset
}

// newPlan returns the plan of a simulated run.
func newPlan(seed uint64, workloads []string) plan {
	r := rand.New(rand.NewPCG(seed, 0))
	p := plan{Seed: seed, Nodes: 3, Durable: r.IntN(4) == 0, Budget: 1 << 20 << r.IntN(3)}
	if r.IntN(4) == 0 {
		p.Nodes = 5
	}
	p.Pace = 16 * time.Millisecond << r.IntN(4)
	if p.Durable {
		p.Pace *= 2
	}
	p.FaultDuration = 5 * time.Millisecond << r.IntN(6)
	p.Length = 10*time.Second + 40*p.FaultDuration
	p.Latency = []time.Duration{0, 100 * time.Microsecond, time.Millisecond, 5 * time.Millisecond}[r.IntN(4)]
	p.DiskLatency = time.Duration(r.Int64N(int64(4 * time.Millisecond)))
	p.Jumps = r.IntN(8) == 0
	p.chooseWorkloads(r, workloads)
	// Excuse: no run limits the bandwidth of workloads that would fill it. Harness: their own writes would delay their
	// calls.
	if !slices.ContainsFunc(p.Workloads, needsFastLinks) && r.IntN(2) == 0 {
		p.Bandwidth = 2 << 20 << r.IntN(2)
	}
	p.MixedReleases = r.IntN(3) == 0
	return p
}

// roundTrip returns the value of [workload.Run.RoundTrip].
func (p plan) roundTrip() time.Duration {
	if p.Durable {
		return 2 * (p.Latency + p.DiskLatency)
	}
	return 2 * p.Latency
}

// releases returns a function that picks the release of each process.
func (p plan) releases() func() call.Release {
	if !p.MixedReleases {
		return func() call.Release { return call.Release{} }
	}
	r := rand.New(rand.NewPCG(p.Seed, 2))
	return func() call.Release { return call.Releases[r.IntN(len(call.Releases))] }
}

// needsFastLinks reports whether a workload's own writes would fill a limited link, or whether it verifies expiry
// times.
func needsFastLinks(name string) bool {
	return slices.Contains([]string{"replicas", "streams", "watches", "locks", "idle"}, name)
}

// chooseWorkloads picks up to four workloads. The restarts workload loses all entries, which only freshness tolerates.
func (p *plan) chooseWorkloads(r *rand.Rand, workloads []string) {
	others := slices.DeleteFunc(slices.Clone(workloads), func(name string) bool { return name == workload.Restarts })
	p.DataLoss = len(others) == 0 || (len(others) < len(workloads) && !p.Durable && r.IntN(10) == 0)
	if p.DataLoss {
		p.Durable = false
		p.Workloads = []string{workload.Restarts}
		if slices.Contains(others, workload.Freshness) && r.IntN(2) == 0 {
			p.Workloads = append(p.Workloads, workload.Freshness)
		}
		return
	}
	slices.Sort(others)
	r.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	p.Workloads = others[:min(len(others), 1+r.IntN(4))]
}

// firstWatchedOutage is the first seed whose run can have an outage that watchers must notice. Lower seeds keep their
// plans.
const firstWatchedOutage = 320_000

// capabilities returns the capabilities that depend on the workloads. The workloads "locks" and "idle" verify
// expiry times, so they cannot tolerate the slow links of a gray failure.
func (p plan) capabilities() (caps faults.Capability) {
	if slices.ContainsFunc(p.Workloads, workload.Commits) {
		caps |= faults.Commits
	}
	if !slices.ContainsFunc(p.Workloads, func(name string) bool { return !workload.Commits(name) }) {
		caps |= faults.LongOutages
	}
	if p.Seed >= firstWatchedOutage && slices.Equal(p.Workloads, []string{"watches"}) {
		caps |= faults.Watchers
	}
	// Excuse: no run checks expiry times behind links that are slow for seconds. Replication lag delays expiry; see
	// docs/limits.md#expiry.
	if slices.Contains(p.Workloads, "locks") || slices.Contains(p.Workloads, "idle") {
		return caps
	}
	if slices.Contains(p.Workloads, "partitions") {
		caps |= faults.Partitions
	}
	if slices.Contains(p.Workloads, "invalidations") || slices.Contains(p.Workloads, "tags") {
		caps |= faults.Outages
	}
	return caps
}

// report is the result of a run.
type report struct {
	Seed        uint64
	Calls       int64
	Faults      map[string]int // number of injected faults, by name
	Unchecked   int            // number of keys whose linearizability check timed out
	Judged      map[string]int // see workload.Run.Judged
	Limits      []string       // faults that the system does not permit
	Violation   *workload.Violation
	Known       string   // the known fault that Violation is, if any; see histories/known.go
	Trace       []uint64 // see workload.Run.Trace
	Partitioned bool     // a history has used partitioned maps
	Events      []int    // the numbers of a history's events
	Log         []string // a line for each injected fault; only set if there is a violation
	NodeLog     []byte   // the logs of all nodes, if there is a violation
}

// maxRecovery is how long the nodes may take to be ready after the last fault.
const maxRecovery = time.Minute

// faultFreeTime is how long the clients of a simulated run continue once the cluster has recovered. Until then, there
// is nearly always a fault that explains a failed call.
const faultFreeTime = workload.SettleTime + 2*time.Second

// runPlan runs the workloads while it injects faults. The returned function checks the recorded calls and
// completes the report. It is slow, and does not need the cluster.
func runPlan(c faults.Cluster, p plan, inProcess bool) (r report, check func(*report)) {
	start := time.Now()
	run := &workload.Run{
		Cluster:   c,
		Address:   c.Address,
		Pace:      p.Pace,
		Seed:      p.Seed,
		Start:     start,
		Faults:    workload.NewFaultLog(start),
		InProcess: inProcess,
		RoundTrip: p.roundTrip(),
	}
	var all []*workload.Recorder
	for _, name := range p.Workloads {
		all = append(all, run.Add(workload.All[name]()))
	}
	all = append(all, run.Add(workload.Convergence()))
	r.Seed = p.Seed
	r.Violation = awaitReady(c)
	if r.Violation != nil {
		return r, nil
	}
	run.Faults.Recovered(time.Now())
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for _, w := range all {
		clients.Go(func() { w.RunClients(ctx) })
	}
	injecting, stop := context.WithTimeout(ctx, p.Length)
	injector := faults.New(c, run, rand.New(rand.NewPCG(p.Seed, 1)), p.FaultDuration, p.capabilities())
	if p.FaultFilter != "" {
		injector.Only(p.FaultFilter)
	}
	r.Faults = injector.Run(injecting)
	r.Log = injector.Log()
	run.DataLosses = injector.DataLosses()
	run.Outages = injector.Outages()
	stop()
	r.Violation = awaitReady(c)
	if r.Violation == nil {
		injector.AwaitRemoval()
		injector.AwaitBacklog()
		run.Faults.Recovered(time.Now())
		if inProcess {
			time.Sleep(faultFreeTime)
		}
	}
	if r.Violation == nil && injector.Failure() != "" {
		r.Violation = &workload.Violation{Text: injector.Failure()}
	}
	cancel()
	clients.Wait()
	if r.Violation == nil {
		for _, w := range all {
			w.RunFinish(context.Background())
		}
	}
	r.Calls = run.Calls()
	r.Trace = run.Trace()
	return r, func(r *report) {
		for i, w := range all {
			r.Violation = cmp.Or(w.Verify(), w.VerifyErrors())
			if r.Violation != nil {
				if i < len(p.Workloads) {
					r.Violation.Text = p.Workloads[i] + ": " + r.Violation.Text
				}
				break
			}
		}
		r.Unchecked = run.Unchecked
		r.Judged = run.Judged
	}
}

// awaitReady waits until all nodes are ready.
func awaitReady(c faults.Cluster) *workload.Violation {
	// Excuse: the cluster may take a minute to heal; see docs/guarantees.md#failures. Replicas, watchers and pending
	// invalidations then get 30 s to converge, and the other nodes a second to apply the last removal.
	deadline := time.Now().Add(maxRecovery)
	for _, n := range c.Names() {
		switch a, ok := c.Do(n, &call.Call{Kind: call.Ready, Timeout: time.Until(deadline)}); {
		case !ok:
			return &workload.Violation{Text: n + " is not running, although no fault stopped it"}
		case a.Outcome != call.Done:
			return &workload.Violation{Text: fmt.Sprintf("%s was not ready within %v: %s", n, maxRecovery, a.Error)}
		}
	}
	return nil
}
