package suite

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/bench/internal/queries"
	"github.com/inelpandzic/imdgo/bench/internal/report"
)

// queryCases are the workloads whose database queries are counted. Each runs once per element of queryInstances,
// which is appended to the case name, as in queries/expiry/3. The captions in package report quote their
// parameters.
var queryCases = []struct {
	name, title string
	workload    queries.Workload
}{
	{"queries/expiry", "database queries when entries expire", queries.Workload{
		Keys: 3000, ValueSize: 100, Memory: 32 << 20, TTL: 15 * time.Second, Warmup: 30_000, Requests: 30_000}},
	{"queries/restart", "database queries during a rolling restart", queries.Workload{
		Keys: 3000, ValueSize: 100, Memory: 32 << 20, TTL: time.Hour, Preload: true, Restart: true, Requests: 30_000}},
	{"queries/memory", "database queries when the data does not fit", queries.Workload{
		Keys: 30_000, ValueSize: 10_000, Memory: 32 << 20, TTL: time.Hour, Warmup: 30_000, Requests: 30_000}},
}

// queryInstances lists the numbers of service instances to simulate.
var queryInstances = []int{3, 10}

// queryStages returns the stages that count database queries. They run in virtual time, so one round suffices.
func (r *Run) queryStages() (stages []stage) {
	for _, c := range queryCases {
		for _, n := range queryInstances {
			name := fmt.Sprintf("%s/%d", c.name, n)
			w := c.workload
			w.Instances = n
			if r.selected(name) {
				stages = append(stages, stage{name, c.title, 1,
					func(ctx context.Context, _ int) error { return r.countQueries(ctx, name, w) }})
			}
		}
	}
	return stages
}

// countQueries runs w with each selected cache, in a process of its own.
func (r *Run) countQueries(ctx context.Context, name string, w queries.Workload) error {
	for _, kind := range r.options.Caches {
		w.Cache = baseName(kind)
		if !slices.Contains(queries.Caches, w.Cache) {
			continue
		}
		p, err := r.startChild(kind, 0, (*exec.Cmd).Start)
		if err != nil {
			return err
		}
		count, err := process.Call[float64](ctx, p, queries.OpMeasure, w)
		p.Kill()
		if err != nil {
			return err
		}
		r.report.Add(name, kind, report.Queries, count)
		r.progress("  %-21s %.0f per 1,000 requests", kind, count)
	}
	return nil
}
