package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/bugs"
	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

// runTimeout is how long a run may take before it counts as stuck.
var runTimeout = map[string]time.Duration{
	simulation:    time.Minute,
	history:       2 * time.Minute,
	realProcesses: 5 * time.Minute,
}

// totals accumulates the results of runs.
type totals struct {
	Runs, Calls int64
	Unchecked   int64 // number of keys whose linearizability check timed out
	Partitioned int64 // number of histories with partitioned maps
	Faults      map[string]int64
	Violations  []failedRun
	Known       []failedRun    // with -known: the violations that are known faults, which Violations then omits
	judged      map[string]int // see workload.Run.Judged
	lastSeed    uint64         // the largest seed that was run
	limits      []string       // faults that the system does not permit
}

func (t *totals) faultCount() (n int64) {
	for _, c := range t.Faults {
		n += c
	}
	return n
}

// add adds the report of a run.
func (t *totals) add(r report, o options) {
	t.Runs++
	t.lastSeed = max(t.lastSeed, r.Seed)
	t.Calls += r.Calls
	t.Unchecked += int64(r.Unchecked)
	t.limits = r.Limits
	if r.Partitioned {
		t.Partitioned++
	}
	for name, n := range r.Faults {
		t.Faults[name] += int64(n)
	}
	for verdict, n := range r.Judged {
		t.judged[verdict] += n
	}
	if r.Violation == nil {
		return
	}
	v := failedRun{o.reproCommand(r.Seed), r}
	if err := v.write(); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	if o.known && r.Known != "" {
		t.Known = append(t.Known, v)
	} else {
		t.Violations = append(t.Violations, v)
	}
}

// failedRun is the report of a violation, with the command that reproduces it.
type failedRun struct {
	Command string
	report
}

// violationDir is the directory for the details of violations.
const violationDir = "violations"

func (f failedRun) path(kind string) string {
	return filepath.Join(violationDir, fmt.Sprintf("%d.%s", f.Seed, kind))
}

// write saves the calls, the faults, the node logs and porcupine's visualization.
func (f failedRun) write() error {
	text := fmt.Sprintf("%s\n\n%s\n\nfaults:\n%s\n\nto reproduce: %s\n", f.Violation.Text,
		strings.Join(f.Violation.Calls, "\n"), strings.Join(f.Log, "\n"), f.Command)
	err := errors.Join(os.MkdirAll(violationDir, 0o755), os.WriteFile(f.path("txt"), []byte(text), 0o644),
		os.WriteFile(f.path("log"), f.NodeLog, 0o644))
	if f.Violation.Visualization != nil {
		err = errors.Join(err, os.WriteFile(f.path("html"), f.Violation.Visualization, 0o644))
	}
	return err
}

// build builds this program with failpoints enabled, and with the named planted bug, if any.
func build(ctx context.Context, o options, bug string) (program string, err error) {
	program = filepath.Join(o.binDir, "chaos-"+bug)
	args := []string{"build", "-tags", "chaos", "-ldflags", "-w", "-o", program}
	if bug != "" {
		overlay, err := bugs.Overlay(bug, "../../..", o.binDir)
		if err != nil {
			return "", err
		}
		args = append(args, "-overlay", overlay)
	}
	out, err := exec.CommandContext(ctx, "go", append(args, ".")...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("building with the bug %q: %w\n%s", bug, err, out)
	}
	return program, nil
}

// search executes runs in parallel until ctx is done or it has found maxViolations. It calls progress after
// each run.
func search(ctx context.Context, program string, o options, maxViolations int, onProgress func(*totals)) *totals {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := &totals{Faults: map[string]int64{}, judged: map[string]int{}}
	var mu sync.Mutex // guards t
	add := func(r report) {
		mu.Lock()
		defer mu.Unlock()
		if len(t.Violations) >= maxViolations {
			return
		}
		t.add(r, o)
		onProgress(t)
		if len(t.Violations) >= maxViolations {
			cancel()
		}
	}
	var workers sync.WaitGroup
	clusters := uint64(o.clusters)
	if clusters == 0 {
		clusters = uint64(runtime.NumCPU())
		if o.place == realProcesses {
			clusters *= 2 // a real cluster waits most of the time
		}
	}
	for i := range clusters {
		workers.Go(func() {
			// A run that crashes also terminates its worker process, so start another.
			for seed := o.seed + i; ctx.Err() == nil && (o.count == 0 || seed < o.seed+uint64(o.count)); {
				seed = runWorker(ctx, program, o, seed, clusters, add) + clusters
			}
		})
	}
	workers.Wait()
	return t
}

// runWorker starts a process that runs every step-th seed. It returns the last seed that was started.
func runWorker(ctx context.Context, program string, o options, seed, step uint64, onReport func(report)) uint64 {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	args := []string{"-worker", "-place", o.place, "-seed", fmt.Sprint(seed), "-step", fmt.Sprint(step), "-workloads",
		o.workloads, "-faults", o.faults}
	if len(o.events) > 0 {
		args = append(args, "-events", o.eventList())
	}
	if o.count > 0 {
		args = append(args, "-count", fmt.Sprint((uint64(o.count)-(seed-o.seed)+step-1)/step))
	}
	cmd := exec.CommandContext(ctx, program, args...)
	var stderr truncatedBuffer
	cmd.Stderr = &stderr
	cmd.Env = append(os.Environ(), "TMPDIR="+o.scratchDir, "GOTRACEBACK=all")
	if o.place == realProcesses {
		if unshareMounts(cmd) {
			cmd.Args = append(cmd.Args, "-disks")
		}
	} else {
		cmd.Env = append(cmd.Env, "GOMAXPROCS=1", "GOGC=400")
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		if ctx.Err() == nil {
			onReport(report{
				Seed:      seed,
				Violation: &workload.Violation{Text: fmt.Sprintf("the process did not start: %v", err)},
			})
		}
		return seed
	}
	cause := "the process crashed"
	stuck := time.AfterFunc(runTimeout[o.place], func() {
		cause = fmt.Sprintf("the run took more than %v", runTimeout[o.place])
		_ = cmd.Process.Signal(syscall.SIGQUIT) // dumps all goroutines
	})
	defer stuck.Stop()
	running := true
	lines := bufio.NewScanner(out)
	lines.Buffer(nil, 64<<20)
	for lines.Scan() {
		var r report
		if json.Unmarshal(lines.Bytes(), &r) != nil {
			continue // output of package testing
		}
		stuck.Reset(runTimeout[o.place])
		seed = r.Seed
		running = r.Faults == nil && r.Violation == nil
		if !running {
			onReport(r)
		}
	}
	err = cmd.Wait()
	if ctx.Err() == nil && running {
		onReport(report{
			Seed: seed,
			Violation: &workload.Violation{
				Text:  fmt.Sprintf("%s: %v", cause, err),
				Calls: strings.Split(stderr.String(), "\n"),
			},
		})
	}
	return seed
}

// truncatedBuffer keeps the head and the tail of its input. The head matters because a panic prints its
// cause first.
type truncatedBuffer struct{ head, rest bytes.Buffer }

const maxTail = 16 << 10

func (t *truncatedBuffer) Write(p []byte) (int, error) {
	n := min(len(p), max(maxTail-t.head.Len(), 0))
	t.head.Write(p[:n])
	t.rest.Write(p[n:])
	if t.rest.Len() > 2*maxTail {
		t.rest.Next(t.rest.Len() - maxTail)
	}
	return len(p), nil
}

func (t *truncatedBuffer) String() string { return t.head.String() + t.rest.String() }

// repetitions is how often a failed run is repeated.
const repetitions = 4

// reproduce repeats a failed run. It returns how many repetitions failed, and for how many seconds their
// calls were identical.
func reproduce(ctx context.Context, program string, o options, v failedRun) (failures, identicalSeconds int) {
	o = singleRun(o, v.Seed)
	identicalSeconds = len(v.Trace)
	for range repetitions {
		runWorker(ctx, program, o, v.Seed, 1, func(r report) {
			if r.Violation != nil {
				failures++
			}
			for i := range identicalSeconds {
				if i >= len(r.Trace) || r.Trace[i] != v.Trace[i] {
					identicalSeconds = i
					break
				}
			}
		})
	}
	return failures, identicalSeconds
}
