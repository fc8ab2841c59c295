package suite

import (
	"context"
	"path/filepath"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/queries"
	"github.com/inelpandzic/imdgo/bench/internal/report"
)

// The parameters of the incidents. bench/doc.go and the texts in package report quote them.
const (
	incidentInstances = 5
	incidentRate      = 200 // requests per second
	// incidentLength covers the 15 minutes for which a dead member with a data directory stays in the cluster.
	incidentLength = 20 * time.Minute
	// rolloutInterval is the minReadySeconds of the Kubernetes manifest for sessions.
	rolloutInterval = 45 * time.Second
	// canaryLength is how long a faulty release runs on one instance before it is rolled back.
	canaryLength = 5 * time.Minute
	// Kubernetes restarts a crashed container after a delay that doubles from minBackoff to maxBackoff.
	minBackoff = 10 * time.Second
	maxBackoff = 5 * time.Minute
)

// incidents are the cases that count the database queries after instances stop.
var incidents = []struct {
	name     string
	stops    []queries.Stop
	dataDirs bool
	first    queries.Release
}{
	{name: report.Undisturbed},
	{name: "incident/rollout", stops: queries.Rollout(incidentInstances, rolloutInterval, false)},
	{name: "incident/unclosed", stops: queries.Rollout(incidentInstances, rolloutInterval, true)},
	{name: "incident/deploy", first: queries.Release{IsFaulty: true},
		stops: queries.Deploy(incidentInstances, rolloutInterval, queries.Release{Number: 1})},
	{name: "incident/canary", stops: []queries.Stop{
		{Release: queries.Release{Number: 1, IsFaulty: true}},
		{At: canaryLength},
	}},
	{name: "incident/crash", stops: []queries.Stop{{Down: minBackoff, Crash: true}}},
	{name: "incident/loop", stops: crashLoop()},
	{name: "incident/dead", stops: []queries.Stop{{Down: incidentLength, Crash: true}}},
	{name: "incident/datadir", stops: []queries.Stop{{Down: incidentLength, Crash: true}}, dataDirs: true},
}

// crashLoop returns the stops of an instance that crashes 30 s after each start.
func crashLoop() (stops []queries.Stop) {
	const uptime = 30 * time.Second
	backoff := minBackoff
	for at := time.Duration(0); at < incidentLength; {
		stops = append(stops, queries.Stop{At: at, Down: backoff, Crash: true})
		at += backoff + uptime
		backoff = min(2*backoff, maxBackoff)
	}
	return stops
}

// incidentStages returns the stages of the selected incidents. They run in virtual time, so one round suffices.
func (r *Run) incidentStages() (stages []stage) {
	for _, c := range incidents {
		if !r.selected(c.name) {
			continue
		}
		w := queries.Workload{Instances: incidentInstances, Keys: 2000, ValueSize: 100, Memory: queryMemory,
			TTL: time.Hour, Rate: incidentRate, Preload: true, Aged: true,
			Requests: incidentRate * int(incidentLength/time.Second), Stops: c.stops, Release: c.first}
		if c.dataDirs {
			w.DataDir = filepath.Join(r.dir, "incident")
		}
		record := func(kind string, result queries.Result) {
			r.report.Add(c.name, kind, report.TotalQueries, float64(result.Total()))
			r.report.Add(c.name, kind, report.PeakQueries, float64(result.Peak()))
			if result.WrongReads > 0 {
				r.report.Add(c.name, kind, report.WrongReads, float64(result.WrongReads))
			}
			r.progress("  %-21s %d queries, at most %d per second; %d wrong reads", kind, result.Total(),
				result.Peak(), result.WrongReads)
		}
		stages = append(stages, stage{c.name, report.IncidentLabels[c.name], 1,
			func(ctx context.Context, _ int) error { return r.countQueries(ctx, w, record) }})
	}
	return stages
}
