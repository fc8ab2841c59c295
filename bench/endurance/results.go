package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/inelpandzic/imdgo/bench/internal/report"
)

const (
	// samplesFile holds the results as JSON: one line with everything but the rows, and then one line per row.
	samplesFile = "samples.jsonl"
	maxRows     = 240 // keeps the plot small
)

// results describe a run. Their fields named Seconds count from the start of the load.
type results struct {
	Commit, Machine string
	Budget          int64
	Rate            int // calls per second and node
	Calls           int64
	Errors          map[string]int // by phase, operation and kind
	Total           row            // the whole run
	Restarts        []restart
	Checkpoints     []checkpoint
	Violations      []string
	rows            []row
}

// A row covers the time since the previous row. It holds the maxima of each node, or 0 if that was down.
type row struct {
	Seconds         float64
	RSS, Used       [nodes]int64
	Mapped, Disk    [nodes]int64
	Goroutines      [nodes]int
	CPU             time.Duration // of all nodes
	Evictions       uint64        // the sum of all nodes, each of which evicts its own copy
	P50, P99, Worst [classes]time.Duration
}

type restart struct {
	Seconds        float64
	Node           int
	Killed, Leader bool
	Ready          time.Duration // from the start of the new process
}

type checkpoint struct {
	Seconds float64
	Nodes   [nodes]Footprint
}

// An interval accumulates a row.
type interval struct {
	row       row
	latencies [classes]*hdrhistogram.Histogram
}

func newInterval() *interval {
	v := new(interval)
	for class := range classes {
		v.latencies[class] = hdrhistogram.New(1, int64(time.Hour), 2)
	}
	return v
}

func (v *interval) add(node int, s Sample) {
	v.row.RSS[node] = max(v.row.RSS[node], s.RSS)
	v.row.Used[node] = max(v.row.Used[node], s.Used)
	v.row.Mapped[node] = max(v.row.Mapped[node], s.Mapped)
	v.row.Disk[node] = max(v.row.Disk[node], s.Disk)
	v.row.Goroutines[node] = max(v.row.Goroutines[node], s.Goroutines)
	v.row.CPU += s.CPU
	v.row.Evictions += s.Evictions
	for class, latencies := range s.Latencies {
		for _, latency := range latencies {
			_ = v.latencies[class].RecordValue(int64(latency)) // every call times out within the range
		}
	}
}

func (v *interval) end(seconds float64) row {
	v.row.Seconds = seconds
	for class, h := range v.latencies {
		v.row.P50[class] = time.Duration(h.ValueAtQuantile(50))
		v.row.P99[class] = time.Duration(h.ValueAtQuantile(99))
		v.row.Worst[class] = time.Duration(h.Max())
	}
	return v.row
}

// A recorder turns samples into results.
type recorder struct {
	results
	start          time.Time
	rowLength      time.Duration
	current, total *interval
}

func newRecorder(budget int64, rate int, duration time.Duration) *recorder {
	return &recorder{
		Commit: report.Revision(), Machine: report.ThisMachine().Describe(), Budget: budget,
		Rate: rate, Errors: make(map[string]int),
		start: time.Now(), rowLength: duration / maxRows, current: newInterval(), total: newInterval(),
	}
}

func (r *recorder) now() float64 { return math.Round(time.Since(r.start).Seconds()*10) / 10 }

func (r *recorder) add(node int, phase string, s Sample) {
	r.current.add(node, s)
	r.total.add(node, s)
	for _, latencies := range s.Latencies {
		r.Calls += int64(len(latencies))
	}
	for kind, count := range s.Errors {
		r.Errors[phase+": "+kind] += count
	}
}

func (r *recorder) flushIfDue() {
	if time.Since(r.start) < time.Duration(len(r.rows)+1)*r.rowLength {
		return
	}
	last := r.current.end(r.now())
	r.rows = append(r.rows, last)
	r.current = newInterval()
	log.Printf("%4.0f s: %d calls, %d kinds of errors; %s resident, %s on disk, %v goroutines, %d evictions, "+
		"%.1f s of CPU, p99 %v", last.Seconds, r.Calls, len(r.Errors), mebibytes(last.RSS[:]...),
		mebibytes(last.Disk[:]...), last.Goroutines, last.Evictions, last.CPU.Seconds(), last.P99)
}

// violate records err as a violation, unless it is nil.
func (r *recorder) violate(err error) {
	if err != nil {
		log.Print("violation: ", err)
		r.Violations = append(r.Violations, fmt.Sprintf("at %.0f s, %v", r.now(), err))
	}
}

func (r *recorder) finish() *results {
	r.Total = r.total.end(r.now())
	r.judge()
	return &r.results
}

// residentLimit follows docs/memory.md: the live heap may exceed the budget by a tenth, the default GOGC doubles
// it, and the rest of the process takes 48 MiB.
func (r *results) residentLimit() int64 { return 2*(r.Budget*11/10) + 48<<20 }

// diskLimit is the space that docs/configuration.md recommends.
func (r *results) diskLimit() int64 { return 8 * r.Budget }

// diskPeaks returns the size of the largest data directory in the first and the second half of the run.
func (r *results) diskPeaks() (early, late int64) {
	for i, w := range r.rows {
		largest := slices.Max(w.Disk[:])
		if i < len(r.rows)/2 {
			early = max(early, largest)
		} else {
			late = max(late, largest)
		}
	}
	return early, late
}

// judge adds the violations that the measurements show.
func (r *results) judge() {
	const (
		uncounted       = 8 << 20 // what docs/memory.md says is not counted, and this program's own heap
		extraGoroutines = 20      // per node; idle workers come and go
	)
	require := func(holds bool, format string, args ...any) {
		if !holds {
			r.Violations = append(r.Violations, fmt.Sprintf(format, args...))
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(r.Errors)) {
		require(false, "%d calls failed: %s", r.Errors[kind], kind)
	}
	peak := slices.Max(r.Total.RSS[:])
	require(peak <= r.residentLimit(), "%s resident, limit %s", mebibytes(peak), mebibytes(r.residentLimit()))
	disk := slices.Max(r.Total.Disk[:])
	require(disk <= r.diskLimit(), "%s on disk, limit %s", mebibytes(disk), mebibytes(r.diskLimit()))
	early, late := r.diskPeaks()
	require(late <= early*11/10, "disk usage has not leveled off: its peak grew from %s to %s", mebibytes(early),
		mebibytes(late))
	require(r.Total.Evictions > 0, "nothing was evicted")
	for _, c := range r.Checkpoints {
		for i, f := range c.Nodes {
			isFull := f.Used >= r.Budget*3/4 && f.Used <= r.Budget
			require(isFull, "at %.0f s, node %d uses %s of its budget", c.Seconds, i, mebibytes(f.Used))
			require(f.Heap <= f.Used*11/10+uncounted, "at %.0f s, node %d has a live heap of %s, but accounts for %s",
				c.Seconds, i, mebibytes(f.Heap), mebibytes(f.Used))
		}
		first := r.Checkpoints[0].goroutines()
		require(c.goroutines() <= first+nodes*extraGoroutines, "at %.0f s, the goroutines have grown from %d to %d",
			c.Seconds, first, c.goroutines())
	}
}

// goroutines returns the sum over all nodes, which does not depend on who holds or leads a partition.
func (c checkpoint) goroutines() (sum int) {
	for _, f := range c.Nodes {
		sum += f.Goroutines
	}
	return sum
}

// summary returns a Markdown table.
func (r *results) summary() string {
	var failed, kills, leaders, evicting int
	var slowest time.Duration
	for _, count := range r.Errors {
		failed += count
	}
	for _, restart := range r.Restarts {
		slowest = max(slowest, restart.Ready)
		if restart.Killed {
			kills++
		}
		if restart.Leader {
			leaders++
		}
	}
	for _, w := range r.rows {
		if w.Evictions > 0 {
			evicting++
		}
	}
	var b strings.Builder
	line := func(name, format string, args ...any) {
		fmt.Fprintf(&b, "| %s | %s |\n", name, fmt.Sprintf(format, args...))
	}
	format := func(d time.Duration) string { return report.Duration(float64(d)) }
	line("Commit", "%s", r.Commit)
	b.WriteString("|---|---|\n")
	line("Machine", "%s", r.Machine)
	line("Duration", "%.0f min", r.Total.Seconds/60)
	line("Calls", "%s, at %d per second and node; %d failed", report.Count(float64(r.Calls)), r.Rate, failed)
	line("CPU of all nodes", "%.2f cores", r.Total.CPU.Seconds()/r.Total.Seconds)
	line("Evicted copies", "%s, in %d of %d samples", report.Count(float64(r.Total.Evictions)), evicting, len(r.rows))
	line("Restarts", "%d, including %d kills and %d of the leader; ready within %s", len(r.Restarts), kills, leaders,
		format(slowest))
	line("Peak resident memory", "%s; limit %s", mebibytes(r.Total.RSS[:]...), mebibytes(r.residentLimit()))
	if early, late := r.diskPeaks(); late > 0 {
		line("Peak mapped pages of the logs", "%s, in addition", mebibytes(r.Total.Mapped[:]...))
		line("Peak disk usage", "%s in the first half, %s in the second; limit %s", mebibytes(early), mebibytes(late),
			mebibytes(r.diskLimit()))
	}
	for _, c := range r.Checkpoints {
		line(fmt.Sprintf("After %.0f min", c.Seconds/60), "live heaps of %s; %d goroutines in all",
			mebibytes(c.Nodes[0].Heap, c.Nodes[1].Heap, c.Nodes[2].Heap), c.goroutines())
	}
	for class, name := range classNames {
		line(name, "p50 %s, p99 %s, max %s", format(r.Total.P50[class]), format(r.Total.P99[class]),
			format(r.Total.Worst[class]))
	}
	line("Violations", "%d", len(r.Violations))
	return b.String()
}

func mebibytes(sizes ...int64) string {
	var texts []string
	for _, size := range sizes {
		texts = append(texts, fmt.Sprint(size>>20))
	}
	return strings.Join(texts, ", ") + " MiB"
}

func (r *results) save(path string) error {
	var b bytes.Buffer
	out := json.NewEncoder(&b)
	err := out.Encode(r)
	for _, row := range r.rows {
		err = errors.Join(err, out.Encode(row))
	}
	return errors.Join(err, os.WriteFile(path, b.Bytes(), 0o644))
}

func readResults(path string) (*results, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	in := json.NewDecoder(bytes.NewReader(data))
	r := new(results)
	err = in.Decode(r)
	for err == nil && in.More() {
		var next row
		err = in.Decode(&next)
		r.rows = append(r.rows, next)
	}
	return r, err
}
