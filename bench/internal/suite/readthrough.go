package suite

import (
	"context"
	"errors"
	"os/exec"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/delay"
	"github.com/inelpandzic/imdgo/bench/internal/readthrough"
	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// readThroughStages returns the stages of the service that reads a database through a cache.
func (r *Run) readThroughStages() (stages []stage) {
	for _, w := range readthrough.Workloads {
		name := report.DatabasePrefix + w.Name
		if !r.selected(name) {
			continue
		}
		s := stage{name, "a service with a database, on three processes", r.options.Rounds,
			func(ctx context.Context, round int) error { return r.readThrough(ctx, name, w, round) }}
		if w.Delay > 0 {
			s = r.needingNamespaces(s)
		}
		stages = append(stages, s)
	}
	return stages
}

// serviceCaches returns the labels of the selected caches and systems that the service supports.
func (r *Run) serviceCaches() []string {
	labels := slices.Clone(r.options.Caches)
	for _, s := range r.options.Systems {
		labels = append(labels, s.Name)
	}
	labels = slices.DeleteFunc(labels, func(label string) bool {
		_, isSupported := readthrough.Find(baseName(label))
		return !isSupported
	})
	slices.Sort(labels)
	return slices.Compact(labels)
}

// readThrough runs one round of w with every cache. If one fails, that is noted, and the round continues.
func (r *Run) readThrough(ctx context.Context, name string, w readthrough.Workload, round int) error {
	for _, label := range rotated(r.serviceCaches(), round) {
		m := readthrough.Measurement{Workload: w, Cache: baseName(label), Seed: uint64(round),
			Duration: r.options.Duration}
		result, err := measureReadThrough(ctx, r.command(readThroughRole, label), m)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			r.note("%s, %s, round %d: %v", name, label, round+1, err)
			continue
		}
		r.addReadThrough(name, label, round, result)
	}
	return nil
}

// measureReadThrough runs m in a child, so that its database and clients can share a namespace with the instances.
// The child's processes exit with it.
func measureReadThrough(ctx context.Context, cmd *exec.Cmd, m readthrough.Measurement) (readthrough.Result, error) {
	start := (*exec.Cmd).Start
	stopDelay := func() error { return nil }
	if m.Workload.Delay > 0 {
		start = func(cmd *exec.Cmd) (err error) {
			stopDelay, err = delay.Start(cmd, m.Workload.Delay)
			return err
		}
	}
	p, err := subprocess.StartWith(cmd, start)
	if err != nil {
		return readthrough.Result{}, err
	}
	result, err := call[readthrough.Result](ctx, p, "Measure", m)
	p.Kill()
	err = errors.Join(err, stopDelay())
	if err == nil && result.Reads == 0 {
		err = errors.New("no row was read")
	}
	return result, err
}

func (r *Run) addReadThrough(name, label string, round int, result readthrough.Result) {
	add := func(m report.Metric, value float64) { r.report.Add(name, label, m, value) }
	latency := mean(result.Latencies)
	p99 := float64(quantile(result.Latencies, 0.99))
	add(report.Mean, latency)
	add(report.P99, p99)
	add(report.CPUPerOp, float64(result.CPU)/float64(result.Requests()))
	add(report.QueriesPerRead, result.QueriesPerThousand())
	add(report.Reads, float64(result.Reads))
	add(report.StaleReads, float64(result.Stale))
	if len(result.UpdateLatencies) > 0 {
		add(report.UpdateTime, mean(result.UpdateLatencies))
	}
	if len(result.QueryTimes) > 0 {
		add(report.QueryTime, mean(result.QueryTimes))
	}
	if result.Busy > 0 {
		add(report.BusyPercent, 100*result.Busy)
	}
	r.progress("  %2d  %-13s mean %s, p99 %s; %d reads, %d queries, %d stale; %.0f %% busy", round+1, label,
		report.Duration(latency), report.Duration(p99), result.Reads, len(result.QueryTimes), result.Stale,
		100*result.Busy)
}

// mean returns the mean of durations, which must not be empty, in nanoseconds.
func mean(durations []time.Duration) float64 {
	var sum time.Duration
	for _, d := range durations {
		sum += d
	}
	return float64(sum) / float64(len(durations))
}
