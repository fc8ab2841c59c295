package suite

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/load"
	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// loadCase describes a workload whose callers run on the leader or on a follower.
type loadCase struct {
	op      system.Op
	leader  bool // the callers run on the leader
	callers int
}

func (c loadCase) name() string {
	where := "follower"
	if c.leader {
		where = "leader"
	}
	return fmt.Sprintf("%s/%s/%d", c.op, where, c.callers)
}

// loadTitles lists the load operations with their titles.
var loadTitles = []struct {
	op    system.Op
	title string
}{
	{system.OpSet, "writes"},
	{system.OpGet, "local reads"},
}

// loadStages returns one stage per selected load operation.
func (r *Run) loadStages() (stages []stage) {
	for _, l := range loadTitles {
		cases := r.loadCases(l.op)
		if len(cases) == 0 {
			continue
		}
		run := func(ctx context.Context, c *cluster, round int) error { return r.loadAll(ctx, c, cases, round) }
		w := workload{name: string(l.op), supports: isClustered, topology: topology{holdsHeap: true}, run: run}
		stages = append(stages, stage{w.name, l.title, r.options.Rounds, r.eachSystem(w)})
	}
	return stages
}

func (r *Run) loadCases(op system.Op) (cases []loadCase) {
	for _, leader := range []bool{true, false} {
		for _, n := range r.options.Callers {
			if c := (loadCase{op, leader, n}); r.selected(c.name()) {
				cases = append(cases, c)
			}
		}
	}
	return cases
}

// loadAll fills a fresh cluster and runs all cases on it.
func (r *Run) loadAll(ctx context.Context, c *cluster, cases []loadCase, round int) error {
	leader, err := c.leader(ctx)
	if err != nil {
		return err
	}
	if err := c.fill(ctx, leader, r.options.Keys); err != nil {
		return err
	}
	for _, lc := range cases {
		if err := r.loadOne(ctx, c, lc, round); err != nil {
			return fmt.Errorf("%s: %w", lc.name(), err)
		}
	}
	return nil
}

var errLeaderChanged = errors.New("leader changed in each of three attempts")

// loadOne measures one case. It retries if the leader changes during the measurement, because the callers'
// node may then have changed its role.
func (r *Run) loadOne(ctx context.Context, c *cluster, lc loadCase, round int) error {
	for range 3 {
		before, err := c.leader(ctx)
		if err != nil {
			return err
		}
		at := before
		if !lc.leader {
			at = (before + 1 + round%(c.size-1)) % c.size
		}
		m, err := r.measure(ctx, c, at, lc.name(),
			load.Spec{Op: lc.op, Callers: lc.callers, Keys: r.options.Keys})
		if err != nil {
			return err
		}
		after, err := c.leader(ctx)
		if err != nil {
			return err
		}
		if after == before {
			r.record(c, lc.name(), m, round)
			return nil
		}
		r.progress("  %s %s: leader changed, retrying", c.system.Name, lc.name())
	}
	return errLeaderChanged
}

// measurement is the result of a workload, with the CPU time of all processes.
type measurement struct {
	load.Result
	cpu time.Duration
}

// measure warms up, and then runs spec on the node with the given index.
func (r *Run) measure(ctx context.Context, c *cluster, nodeIndex int, name string,
	spec load.Spec) (m measurement, err error) {
	spec.For = r.options.Duration / 4
	// Warm up with several calls per caller, so that clients open all their connections.
	const warmCalls, maxWarmups = 20, 10
	for calls, times := 0, 0; calls < warmCalls*spec.Callers && times < maxWarmups; times++ {
		warm, err := c.load(ctx, nodeIndex, spec)
		if err != nil {
			return m, err
		}
		calls += int(warm.Ops)
	}
	if err := r.profile(ctx, c, name, nodeIndex, true); err != nil {
		return m, err
	}
	before, err := c.usage(ctx, false)
	if err != nil {
		return m, err
	}
	spec.For = r.options.Duration
	m.Result, err = c.load(ctx, nodeIndex, spec)
	if err != nil {
		return m, err
	}
	after, err := c.usage(ctx, false)
	if err != nil {
		return m, err
	}
	m.cpu = after.CPU - before.CPU
	return m, r.profile(ctx, c, name, nodeIndex, false)
}

// record adds a measurement to the report.
func (r *Run) record(c *cluster, name string, m measurement, round int) {
	label := c.system.Name
	if m.Failed > 0 {
		r.note("%s, %s, round %d: %d calls failed, %d succeeded; first error: %s",
			name, label, round+1, m.Failed, m.Ops, m.FirstFail)
	}
	if m.Missed > 0 {
		r.note("%s, %s, round %d: %d reads found nothing", name, label, round+1, m.Missed)
	}
	if m.Ops == 0 || m.Latency.Count == 0 {
		return
	}
	rate := float64(m.Ops) / m.Elapsed.Seconds()
	perOp := float64(m.cpu) / float64(m.Ops)
	r.report.Add(name, label, report.PerSecond, rate)
	r.report.Add(name, label, report.P50, float64(m.Latency.P50))
	r.report.Add(name, label, report.P99, float64(m.Latency.P99))
	r.report.Add(name, label, report.Max, float64(m.Latency.Max))
	r.report.Add(name, label, report.CPUPerOp, perOp)
	r.progress("  %d  %-18s %-13s %9.0f /s   p50 %s, p99 %s, max %s, cpu %s per op", round+1, name, label, rate,
		report.Duration(float64(m.Latency.P50)), report.Duration(float64(m.Latency.P99)),
		report.Duration(float64(m.Latency.Max)),
		report.Duration(perOp))
}
