// Package report holds the results of a benchmark run, and renders them as tables, JSON and an SVG chart.
package report

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"time"
)

// A Report holds the results of one run.
type Report struct {
	Command  string            `json:"command"`
	Start    time.Time         `json:"begun"`
	Elapsed  time.Duration     `json:"took_ns"`
	Machine  Machine           `json:"machine"`
	Versions map[string]string `json:"versions"`
	Setup    []string          `json:"setup"` // how the results were measured
	Notes    []string          `json:"notes"` // skipped cases and failures
	Results  []*Result         `json:"figures"`
}

// Machine describes the machine on which the benchmark ran.
type Machine struct {
	CPU    string `json:"cpu"` // model name
	Cores  int    `json:"cores"`
	Memory int64  `json:"memory_bytes"`
	System string `json:"system"`                // operating system, architecture and kernel version
	Go     string `json:"go"`                    // Go version
	Load   string `json:"load_average_at_begin"` // load averages when the run started

	// StealPercent is the share of the run's CPU time that the hypervisor withheld, or 0 if that is unknown.
	StealPercent float64 `json:"steal_percent,omitempty"`
}

// A Metric names a measured quantity.
type Metric string

// The metrics. Their names include the unit.
const (
	PerSecond   Metric = "per second"
	P50         Metric = "p50 ns"
	P99         Metric = "p99 ns"
	Max         Metric = "max ns"
	CPUPerOp    Metric = "cpu ns per op"
	Time        Metric = "ns"
	Allocs      Metric = "allocations per op"
	HeapBytes   Metric = "heap bytes per entry"
	LogBytes    Metric = "of which log bytes per entry"
	RSSBytes    Metric = "rss bytes per entry"
	CorePercent Metric = "percent of a core"
	Queries     Metric = "queries per 1,000 requests"
	LiveHeap    Metric = "live heap bytes"

	// Metrics of the incidents.
	TotalQueries Metric = "queries"
	PeakQueries  Metric = "most queries in a second"
	WrongReads   Metric = "reads of a faulty release's values"

	// Metrics of the HTTP service cases.
	CollectorPerOp Metric = "collector's ns per op"
	Collections    Metric = "collections"
	Resident       Metric = "most resident bytes"

	// Metrics of the service with a database.
	Mean           Metric = "mean ns"
	Reads          Metric = "reads"
	StaleReads     Metric = "stale reads"
	QueriesPerRead Metric = "queries per 1,000 reads"
	QueryTime      Metric = "ns per query"
	UpdateTime     Metric = "mean ns of an update"
	BusyPercent    Metric = "percent of the machine"

	// Metrics of that service during a fault.
	LongestStale  Metric = "longest ns from an update to a stale read"
	StillStale    Metric = "1 if reads were stale until the end"
	ExtraQueries  Metric = "queries beyond those without a fault"
	LongestUpdate Metric = "longest ns of an update"
	Retries       Metric = "repeated requests"
)

// A Result holds one metric of one system in one case, with one value per round.
type Result struct {
	Case   string    `json:"case"`
	System string    `json:"system"`
	Metric Metric    `json:"metric"`
	Values []float64 `json:"values"`
	Median float64   `json:"median"`
	Min    float64   `json:"least"`
	Max    float64   `json:"most"`
}

// Add records the value of one round.
func (r *Report) Add(caseName, system string, metric Metric, value float64) {
	f := r.find(caseName, system, metric)
	if f == nil {
		f = &Result{Case: caseName, System: system, Metric: metric}
		r.Results = append(r.Results, f)
	}
	f.Values = append(f.Values, value)
	f.Median = Median(f.Values)
	f.Min = slices.Min(f.Values)
	f.Max = slices.Max(f.Values)
}

func (r *Report) find(caseName, system string, metric Metric) *Result {
	for _, f := range r.Results {
		if f.Case == caseName && f.System == system && f.Metric == metric {
			return f
		}
	}
	return nil
}

// Lookup returns the median over all rounds, or false if it was not measured.
func (r *Report) Lookup(caseName, system string, metric Metric) (float64, bool) {
	if f := r.find(caseName, system, metric); f != nil {
		return f.Median, true
	}
	return 0, false
}

// Note records a skipped case or a failure. Duplicates are ignored.
func (r *Report) Note(text string) {
	if !slices.Contains(r.Notes, text) {
		r.Notes = append(r.Notes, text)
	}
}

// Median returns the median of values, or 0 if there are none.
func Median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	if n == 0 {
		return 0
	}
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

// JSON writes the report as JSON.
func (r *Report) JSON(w io.Writer) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	return e.Encode(r)
}

// Read decodes the output of [Report.JSON].
func Read(in io.Reader) (*Report, error) {
	r := new(Report)
	return r, json.NewDecoder(in).Decode(r)
}

// ReadFile is like [Read], for the file at path.
func ReadFile(path string) (*Report, error) {
	in, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	r, err := Read(in)
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", path, err)
	}
	return r, nil
}
