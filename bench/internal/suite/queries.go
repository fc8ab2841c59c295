package suite

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/queries"
	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// queryCases are the workloads whose database queries are counted. Each runs once per element of queryInstances,
// which is appended to the case name, as in queries/expiry/3. bench/doc.go quotes their parameters.
var queryCases = []struct {
	name, title string
	workload    queries.Workload
	rollout     bool // the instances restart one at a time, at even intervals
}{
	{"queries/expiry", "database queries when entries expire",
		queries.Workload{Keys: 3000, ValueSize: 100, TTL: 15 * time.Second, Warmup: 30_000}, false},
	{"queries/restart", "database queries during a rolling restart",
		queries.Workload{Keys: 3000, ValueSize: 100, TTL: time.Hour, Preload: true}, true},
	{"queries/memory", "database queries when the data does not fit",
		queries.Workload{Keys: 30_000, ValueSize: 10_000, TTL: time.Hour, Warmup: 30_000}, false},
}

// queryInstances lists the numbers of service instances to simulate.
var queryInstances = []int{3, 10}

// queryMemory is the memory of each instance's cache, in bytes.
const queryMemory = 32 << 20

// queryStages returns the stages that count database queries. They run in virtual time, so one round suffices.
func (r *Run) queryStages() (stages []stage) {
	const seconds = 30
	for _, c := range queryCases {
		for _, n := range queryInstances {
			name := fmt.Sprintf("%s/%d", c.name, n)
			if !r.selected(name) {
				continue
			}
			w := c.workload
			w.Instances = n
			w.Memory = queryMemory
			w.Rate = 1000
			w.Requests = seconds * w.Rate
			if c.rollout {
				w.Stops = queries.Rollout(n, seconds*time.Second/time.Duration(n), false)
			}
			record := func(kind string, result queries.Result) {
				perThousand := 1000 * float64(result.Total()) / float64(w.Requests)
				r.report.Add(name, kind, report.Queries, perThousand)
				r.progress("  %-21s %.0f per 1,000 requests", kind, perThousand)
			}
			stages = append(stages, stage{name, c.title, 1,
				func(ctx context.Context, _ int) error { return r.countQueries(ctx, w, record) }})
		}
	}
	return stages
}

// countQueries runs w with each selected cache, in a process of its own, and passes the results to record.
func (r *Run) countQueries(ctx context.Context, w queries.Workload, record func(kind string, _ queries.Result)) error {
	for _, kind := range r.options.Caches {
		w.Cache = baseName(kind)
		if !slices.Contains(queries.Caches, w.Cache) {
			continue
		}
		p, err := subprocess.Start(r.command(queriesRole, kind))
		if err != nil {
			return err
		}
		result, err := call[queries.Result](ctx, p, "Measure", w)
		p.Kill()
		if w.DataDir != "" { // the next cache may be another build of imdgo
			err = errors.Join(err, os.RemoveAll(w.DataDir))
		}
		if err != nil {
			return err
		}
		record(kind, result)
	}
	return nil
}
