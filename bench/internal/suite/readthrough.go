package suite

import (
	"context"
	"os/exec"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/readthrough"
	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// readThroughQueries lists the database's times per query on real processes. Each is a case, as in readthrough/1ms.
var readThroughQueries = []time.Duration{time.Millisecond, 10 * time.Millisecond}

// simulations are the cases in which the same service runs in virtual time.
var simulations = []struct {
	name      string
	query     time.Duration
	fixedHits bool
}{
	{"simulated/zipf/1ms", time.Millisecond, false},
	{"simulated/hits/1ms", time.Millisecond, true},
	{"simulated/hits/20ms", 20 * time.Millisecond, true},
}

// readThroughStages returns the stages of the service that reads a database through a cache.
func (r *Run) readThroughStages() (stages []stage) {
	for _, c := range simulations {
		if !r.selected(c.name) {
			continue
		}
		w := readthrough.Simulation(c.query, c.fixedHits)
		stages = append(stages, stage{c.name, "a service with a database, in virtual time", 1,
			func(ctx context.Context, _ int) error { return r.simulate(ctx, c.name, w) }})
	}
	for _, query := range readThroughQueries {
		name := "readthrough/" + query.String()
		if !r.selected(name) {
			continue
		}
		w := readthrough.Workload{Query: query, Rate: r.options.Rate, Duration: r.options.Duration}
		stages = append(stages, stage{name, "a service with a database, on three processes", r.options.Rounds,
			func(ctx context.Context, round int) error { return r.readThrough(ctx, name, w, round) }})
	}
	return stages
}

// selectedAmong returns the labels of the selected caches and systems that are among the given ones.
func (r *Run) selectedAmong(supported []string) []string {
	labels := slices.Clone(r.options.Caches)
	for _, s := range r.options.Systems {
		labels = append(labels, s.Name)
	}
	labels = slices.DeleteFunc(labels, func(label string) bool { return !slices.Contains(supported, baseName(label)) })
	slices.Sort(labels)
	return slices.Compact(labels)
}

// readThrough runs one round of w with every cache. If one fails, that is noted, and the round continues.
func (r *Run) readThrough(ctx context.Context, name string, w readthrough.Workload, round int) error {
	for _, label := range rotated(r.selectedAmong(readthrough.Caches), round) {
		w.Cache = baseName(label)
		result, err := readthrough.Measure(ctx, w, func() *exec.Cmd { return r.command(readThroughRole, label) })
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			r.note("%s, %s, round %d: %v", name, label, round+1, err)
			continue
		}
		r.addReads(name, label, round, result)
		r.report.Add(name, label, report.CPUPerOp, float64(result.CPU)/float64(result.Requests()))
		r.report.Add(name, label, report.QueryTime, float64(result.QueryTime))
	}
	return nil
}

// simulate runs w in virtual time with every cache, each in a process of its own.
func (r *Run) simulate(ctx context.Context, name string, w readthrough.Workload) error {
	for _, label := range r.selectedAmong(readthrough.SimulatedCaches) {
		w.Cache = baseName(label)
		p, err := subprocess.Start(r.command(readThroughRole, label))
		if err != nil {
			return err
		}
		result, err := call[readthrough.Result](ctx, p, "Simulate", w)
		p.Kill()
		if err != nil {
			return err
		}
		r.addReads(name, label, 0, result)
		r.report.Add(name, label, report.Messages, result.MessagesPerRequest())
		if w.FixedHits {
			r.report.Add(name, label, report.RoundTrips, result.RoundTripsPerMiss())
		}
	}
	return nil
}

// addReads reports the metrics that real and virtual time have in common.
func (r *Run) addReads(name, label string, round int, result readthrough.Result) {
	mean := float64(result.MeanRead())
	p99 := float64(quantile(result.Latencies(), 0.99))
	r.report.Add(name, label, report.Mean, mean)
	r.report.Add(name, label, report.P99, p99)
	r.report.Add(name, label, report.QueriesPerRead, result.QueriesPerThousand())
	r.report.Add(name, label, report.Reads, float64(len(result.Reads)))
	r.report.Add(name, label, report.StaleReads, float64(result.Stale))
	r.progress("  %2d  %-13s mean %s, p99 %s; %d reads, %d queries, %d stale", round+1, label,
		report.Duration(mean), report.Duration(p99), len(result.Reads), result.Queries, result.Stale)
}
