package suite

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/load"
	"github.com/inelpandzic/imdgo/bench/internal/node"
	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// farDelay is the one-way packet delay in the scale/far cases. It adds 0.5 ms to a round trip.
const farDelay = 250 * time.Microsecond

// scaleWorkloads returns the workloads for clusters of several sizes.
func (r *Run) scaleWorkloads() (workloads []workload) {
	for _, distance := range []string{"near", "far"} {
		for _, n := range []int{3, 10, 30} {
			name := fmt.Sprintf("scale/%s/%d", distance, n)
			s := topology{size: n, needsProcesses: true}
			if distance == "far" {
				s.needsHosts = true
				s.delay = farDelay
			}
			workloads = append(workloads, workload{name: name, topology: s,
				supports: func(s system.System, _ int) bool { return baseName(s.Name) == "imdgo" },
				run: func(ctx context.Context, c *cluster, round int) error {
					return r.scale(ctx, c, name, round)
				}})
		}
	}
	return workloads
}

// scale measures a cluster while it is idle, and while callers on the leader write.
func (r *Run) scale(ctx context.Context, c *cluster, name string, round int) error {
	if err := c.fill(ctx, 0, 0, r.options.Keys); err != nil {
		return err
	}
	if err := sleep(ctx, min(settleTime, r.options.Idle)); err != nil {
		return err
	}
	leader, err := c.leader(ctx)
	if err != nil {
		return err
	}
	found := make(map[report.Metric]float64)
	if c.delay == 0 { // idle usage does not depend on the delay, so measure it only once
		if err := r.scaleIdle(ctx, c, name, leader, found); err != nil {
			return err
		}
	}
	if err := r.scaleLoad(ctx, c, name, leader, found); err != nil {
		return err
	}
	if now, err := c.leader(ctx); err != nil || now != leader {
		return errors.Join(errors.New("leader changed during the measurement"), err)
	}
	for _, m := range slices.Sorted(maps.Keys(found)) {
		r.report.Add(name, c.system.Name, m, found[m])
	}
	r.progress("  %d  %-13s %9.0f /s, leader cpu %s per write, lag %s", round+1, c.system.Name,
		found[report.PerSecond], report.Duration(found[report.LeaderCPU]), report.Duration(found[report.Lag]))
	return nil
}

func (r *Run) scaleIdle(ctx context.Context, c *cluster, name string, leader int, to map[report.Metric]float64) error {
	leaderUsage, others, err := r.measureUsage(ctx, c, name+"/idle", leader,
		func() error { return sleep(ctx, r.options.Idle) })
	seconds := r.options.Idle.Seconds()
	to[report.IdleLeader] = 100 * leaderUsage.CPU.Seconds() / seconds
	to[report.IdleOther] = 100 * others.CPU.Seconds() / seconds / float64(c.size-1)
	to[report.IdleSent] = float64(leaderUsage.Sent) / seconds
	return err
}

func (r *Run) scaleLoad(ctx context.Context, c *cluster, name string, leader int, to map[report.Metric]float64) error {
	spec := load.Spec{Op: system.OpSet, Callers: 1, For: r.options.Duration / 2, Keys: r.options.Keys}
	result, err := c.load(ctx, leader, spec)
	if err != nil {
		return err
	}
	to[report.P50] = float64(result.Latency.P50)
	to[report.Lag], err = c.slowestLag(ctx, leader, "idle")
	if err != nil {
		return err
	}
	// Measure the lag under load. This also serves as the warm-up for the throughput measurement below.
	spec.Callers = 512
	spec.For = lagWrites * lagInterval
	var both errgroup.Group
	both.Go(func() error {
		_, err := c.load(ctx, leader, spec)
		return err
	})
	both.Go(func() (err error) {
		to[report.BusyLag], err = c.slowestLag(ctx, leader, "busy")
		return err
	})
	if err := both.Wait(); err != nil {
		return err
	}
	spec.For = r.options.Duration
	leaderUsage, others, err := r.measureUsage(ctx, c, name, leader, func() (err error) {
		result, err = c.load(ctx, leader, spec)
		return err
	})
	if err != nil {
		return err
	}
	if result.Failed > 0 || result.Ops == 0 {
		return fmt.Errorf("%d writes failed, %d succeeded: %s", result.Failed, result.Ops, result.FirstFail)
	}
	writes := float64(result.Ops)
	to[report.PerSecond] = writes / result.Elapsed.Seconds()
	to[report.LeaderCPU] = float64(leaderUsage.CPU) / writes
	to[report.OtherCPU] = float64(others.CPU) / writes / float64(c.size-1)
	to[report.LeaderSent] = float64(leaderUsage.Sent) / writes
	return nil
}

// measureUsage returns the usage of the leader while do runs, and that of all other nodes combined.
func (r *Run) measureUsage(ctx context.Context, c *cluster, name string, leader int,
	do func() error) (leaderUsage, others process.Usage, err error) {
	if err := r.profile(ctx, c, name, leader, true); err != nil {
		return leaderUsage, others, err
	}
	before, err := c.usages(ctx, false)
	if err != nil {
		return leaderUsage, others, err
	}
	if err := do(); err != nil {
		return leaderUsage, others, err
	}
	after, err := c.usages(ctx, false)
	if err != nil {
		return leaderUsage, others, err
	}
	for i := range after {
		if i != leader {
			others = others.Add(after[i].Sub(before[i]))
		}
	}
	return after[leader].Sub(before[leader]), others, r.profile(ctx, c, name, leader, false)
}

// The number and interval of the writes in slowestLag.
const (
	lagWrites   = 40
	lagInterval = 12 * time.Millisecond
)

// slowestLag returns the median time from the return of a write until all nodes see it. The nodes use Watch,
// because 29 polling nodes would saturate the CPUs.
func (c *cluster) slowestLag(ctx context.Context, leader int, key string) (float64, error) {
	var spans []node.Span
	seen := make([][]int64, c.size)
	all, ctx := errgroup.WithContext(ctx)
	for i := range c.size {
		args := node.SeriesArgs{Node: i, Key: key, Count: lagWrites, Every: lagInterval, Notified: true}
		all.Go(func() (err error) {
			if i == leader {
				spans, err = process.Call[[]node.Span](ctx, c.process(i), node.OpSeries, args)
			} else {
				seen[i], err = process.Call[[]int64](ctx, c.process(i), node.OpWatch, args)
			}
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return 0, err
	}
	last := make([]int64, lagWrites)
	for _, times := range seen {
		for i, at := range times {
			last[i] = max(last[i], at)
		}
	}
	return lagsOf(spans, last).p50, nil
}
