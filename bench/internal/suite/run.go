// Package suite schedules a benchmark run: which workload runs on which system, in which order.
//
// Only one system runs at a time. Each round runs a workload on every system, and starts with a different
// system than the previous round, so that background noise affects all systems equally.
package suite

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// Options configures a run.
type Options struct {
	Systems    []system.System
	Caches     []string // names of in-process caches, including those that only the service with a database has
	Cases      []string // case name prefixes; empty means all
	Callers    []int    // numbers of concurrent callers; each is a separate case
	Rounds     int
	Duration   time.Duration // duration of one measurement
	Keys       uint64        // size of the key space
	Entries    uint64        // entries in the heap and service cases
	Products   int           // entries in the zipf and uniform cases
	Idle       time.Duration // how long an idle cluster is measured
	Serve      time.Duration // how long a single instance of the HTTP service receives requests
	FaultTime  time.Duration // how long the service with a database is observed after a fault
	HealTime   time.Duration // the same in the case healing
	Rate       int           // HTTP requests per second
	Profiles   string        // directory for profiles
	CPUProfile bool
	MemProfile bool
	Dir        string // parent of the nodes' directories; "" prefers an in-memory file system
	Program    string // path of this program, which must call ServeIfChild
	Before     string // path of the baseline binary, which runs names that end in report.Before
	Progress   io.Writer
}

// Run holds the state of one benchmark run.
type Run struct {
	options Options
	report  *report.Report
	dir     string // parent of the clusters' directories; see workDir
	start   time.Time
}

// Do runs the selected cases and adds their results to the report. The failure of a single system is
// recorded as a note; any other error aborts the run.
func Do(ctx context.Context, o Options, into *report.Report) (err error) {
	r := &Run{options: o, report: into, start: into.Start}
	r.dir, err = workDir(o.Dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(r.dir)) }()
	for _, p := range r.stages() {
		r.progress("%s: %s", p.name, p.title)
		for round := range min(o.Rounds, p.maxRounds) {
			if err := p.round(ctx, round); err != nil {
				return fmt.Errorf("%s, round %d: %w", p.name, round+1, err)
			}
		}
	}
	return nil
}

// workDir creates a directory in parent. If parent is empty, it uses /dev/shm or, failing that, the default
// temporary directory.
func workDir(parent string) (string, error) {
	const pattern = "imdgo-bench-"
	if parent != "" {
		return os.MkdirTemp(parent, pattern)
	}
	if dir, err := os.MkdirTemp("/dev/shm", pattern); err == nil {
		return dir, nil
	}
	return os.MkdirTemp("", pattern)
}

// stage is one step of a run, which is repeated for several rounds.
type stage struct {
	name      string
	title     string
	maxRounds int
	round     func(ctx context.Context, round int) error
}

// A workload is a measurement that runs on a fresh cluster of each system.
type workload struct {
	name     string
	supports func(s system.System, round int) bool
	topology topology
	run      func(ctx context.Context, c *cluster, round int) error
}

// eachSystem returns a function that runs one round of w on every system. If a system fails, that is noted,
// and the round continues.
func (r *Run) eachSystem(w workload) func(context.Context, int) error {
	return func(ctx context.Context, round int) error {
		for _, s := range rotated(r.options.Systems, round) {
			if !w.supports(s, round) {
				continue
			}
			err := r.withCluster(ctx, s, w.topology, func(c *cluster) error { return w.run(ctx, c, round) })
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err != nil {
				r.note("%s, %s, round %d: %v", w.name, s.Name, round+1, err)
			}
		}
		return nil
	}
}

func (r *Run) withCluster(ctx context.Context, s system.System, topo topology, do func(*cluster) error) error {
	c, err := r.startCluster(ctx, s, topo)
	if err != nil {
		return err
	}
	err = do(c)
	return errors.Join(err, c.stop())
}

// rotated returns a copy of list, rotated left by round.
func rotated[T any](list []T, round int) []T {
	if len(list) == 0 {
		return nil
	}
	by := round % len(list)
	return append(slices.Clone(list[by:]), list[:by]...)
}

// selected reports whether the options select the named case.
func (r *Run) selected(name string) bool {
	return len(r.options.Cases) == 0 || slices.ContainsFunc(r.options.Cases,
		func(c string) bool { return name == c || strings.HasPrefix(name, c+"/") })
}

// baseName returns the name of a system or cache without the suffix report.Before.
func baseName(label string) string { return strings.TrimSuffix(label, report.Before) }

// progress prints a progress line, prefixed with the elapsed time.
func (r *Run) progress(format string, args ...any) {
	at := time.Since(r.start).Round(time.Second)
	fmt.Fprintf(r.options.Progress, "%6s  %s\n", at, fmt.Sprintf(format, args...))
}

// keepReporting prints a progress line every five seconds, until stop is called.
func (r *Run) keepReporting(text string) (stop func()) {
	done := make(chan struct{})
	go func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(5 * time.Second):
				r.progress("%s", text)
			}
		}
	}()
	return func() { done <- struct{}{} }
}

// note prints a skipped case or a failure, and adds it to the report.
func (r *Run) note(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	r.progress("  ! %s", text)
	r.report.Note(text)
}
