package suite

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/readthrough"
	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// faultCaches are the caches that have a leader or a broker to lose.
var faultCaches = []string{"imdgo", "imdgo-no-invalidation", "otter-pubsub"}

// faultStages returns the stages in which the processes of the service with a database fail.
func (r *Run) faultStages() []stage {
	stages := []stage{
		{report.FaultCase, "a service with a database, while processes crash and join", r.options.Rounds, r.faults},
		{report.HealingCase, "a lost invalidation, until the TTL has passed", 1, r.healing},
	}
	return slices.DeleteFunc(stages, func(s stage) bool { return !r.selected(s.name) })
}

// faults runs one round with every cache. If one fails, that is noted, and the round continues.
func (r *Run) faults(ctx context.Context, round int) error {
	for _, label := range rotated(r.serviceCaches(), round) {
		if !slices.Contains(faultCaches, baseName(label)) {
			continue
		}
		results, err := r.measureFaults(ctx, label, round)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			r.note("%s, %s, round %d: %v", report.FaultCase, label, round+1, err)
			continue
		}
		r.addFaults(label, round, results)
	}
	return nil
}

type faultResults = map[readthrough.Fault]readthrough.FaultResult

func (r *Run) measureFaults(ctx context.Context, label string, round int) (faultResults, error) {
	p, err := subprocess.Start(r.command(readThroughRole, label))
	if err != nil {
		return nil, err
	}
	defer p.Kill()
	defer r.keepReporting("      " + label + " is serving")()
	return call[faultResults](ctx, p, "MeasureFaults", readthrough.Measurement{Workload: readthrough.FaultWorkload,
		Cache: baseName(label), Seed: uint64(round), Duration: r.options.FaultTime})
}

func (r *Run) addFaults(label string, round int, results faultResults) {
	baseline := len(results[readthrough.NoFault].QueryTimes)
	for _, fault := range readthrough.Faults {
		result := results[fault]
		queries := len(result.QueryTimes)
		name := report.FaultCase + "/" + string(fault)
		add := func(m report.Metric, value float64) { r.report.Add(name, label, m, value) }
		r.addStaleness(name, label, result)
		add(report.TotalQueries, float64(queries))
		add(report.ExtraQueries, float64(queries-baseline))
		add(report.Max, float64(slices.Max(result.Latencies)))
		add(report.LongestUpdate, float64(slices.Max(result.UpdateLatencies)))
		add(report.Retries, float64(result.Retries))
		if result.Busy > 0 {
			add(report.BusyPercent, 100*result.Busy)
		}
		r.progress("  %2d  %-13s %s: %d stale reads, for up to %v; %d queries", round+1, label, fault, result.Stale,
			result.LongestStale.Round(time.Millisecond), queries)
	}
}

func (r *Run) addStaleness(name, label string, result readthrough.FaultResult) {
	stillStale := 0.0
	if result.IsStillStale {
		stillStale = 1
	}
	r.report.Add(name, label, report.Reads, float64(result.Reads))
	r.report.Add(name, label, report.StaleReads, float64(result.Stale))
	r.report.Add(name, label, report.LongestStale, float64(result.LongestStale))
	r.report.Add(name, label, report.StillStale, stillStale)
}

// healing runs the caches at the same time, because each takes minutes, and little CPU.
func (r *Run) healing(ctx context.Context, round int) error {
	defer r.keepReporting("      the caches are serving")()
	var mu sync.Mutex // guards the report
	caches, ctx := errgroup.WithContext(ctx)
	for _, label := range r.serviceCaches() {
		if !slices.Contains(faultCaches, baseName(label)) {
			continue
		}
		caches.Go(func() error {
			result, err := r.measureHealing(ctx, label, round)
			if err != nil {
				return fmt.Errorf("%s: %w", label, err)
			}
			mu.Lock()
			defer mu.Unlock()
			r.addStaleness(report.HealingCase, label, result)
			return nil
		})
	}
	return caches.Wait()
}

func (r *Run) measureHealing(ctx context.Context, label string, round int) (readthrough.FaultResult, error) {
	p, err := subprocess.Start(r.command(readThroughRole, label))
	if err != nil {
		return readthrough.FaultResult{}, err
	}
	defer p.Kill()
	return call[readthrough.FaultResult](ctx, p, "MeasureHealing", readthrough.Measurement{
		Workload: readthrough.FaultWorkload, Cache: baseName(label), Seed: uint64(round), Duration: r.options.HealTime})
}
