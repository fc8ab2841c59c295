// Package demo implements "imdgo demo": a cluster of three child processes on the local machine,
// which either runs a scripted series of checks or serves the web console under synthetic load.
package demo

import (
	"context"
	"fmt"
	"io"
	"math"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// memoryBudget is each node's memory budget, in bytes.
	memoryBudget = 16 << 20
	// demoTimeout bounds the whole demo, which takes under ten seconds on an idle machine. No check depends
	// on timing.
	demoTimeout = 3 * time.Minute
)

// demo holds the cluster's processes and the results of the checks.
type demo struct {
	out    io.Writer
	nodes  []*process
	writes atomic.Int64 // writes started by demo.write
	acked  atomic.Int64 // writes acknowledged
	failed bool         // at least one check has failed
}

// Run runs the scripted demo. If a check fails or ctx is done, it exits the process with status 1.
func Run(ctx context.Context) {
	d := &demo{out: newProgressWriter(os.Stdout)}
	defer time.AfterFunc(demoTimeout, func() { d.abort("The demo did not finish within %v.", demoTimeout) }).Stop()
	defer context.AfterFunc(ctx, func() { d.abort("The demo was interrupted.") })()
	start := time.Now()
	d.bootstrap()
	d.changePrice()
	d.replicate()
	d.failOver()
	d.expire()
	d.fill()
	d.partition()
	for _, p := range d.nodes {
		p.Kill()
	}
	if d.failed {
		d.abort("At least one check failed.")
	}
	fmt.Fprintf(d.out, "\nAll checks passed in %.1f s.\n", time.Since(start).Seconds())
}

// check prints a statement about the cluster, and whether it holds. Callers pass a constant true if the
// demo has already waited for the statement to hold.
func (d *demo) check(ok bool, format string, args ...any) {
	mark := "✓"
	if !ok {
		mark = "✗ FALSE:"
		d.failed = true
	}
	fmt.Fprintf(d.out, " %s %s\n", mark, fmt.Sprintf(format, args...))
}

// abort reports a fatal error and exits. It kills the nodes first, so that their logs are complete.
func (d *demo) abort(format string, args ...any) {
	fmt.Fprintf(d.out, "\n ✗ %s\n", fmt.Sprintf(format, args...))
	for _, p := range d.nodes {
		p.Kill()
		fmt.Fprintf(os.Stderr, "\nLog of %s:\n%s", p.name, &p.log)
	}
	os.Exit(1)
}

// call invokes a Node method in a child process.
func (d *demo) call(p *process, method string, args, result any) {
	if err := p.Call(context.Background(), method, args, result); err != nil {
		d.abort("%s: %s: %v", p.name, method, err)
	}
}

// draw runs work, and every 100 ms adds a column to a sparkline. sample returns the column's height,
// between 0 and 1.
func (d *demo) draw(label string, sample func() float64, work func()) {
	const width = 55
	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
	}()
	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	fmt.Fprintf(d.out, "   %-15s ", label)
	for column := 1; ; column++ {
		select {
		case <-done:
			fmt.Fprintln(d.out)
			return
		case <-ticker.C:
			height := math.Ceil(8 * min(sample(), 1))
			fmt.Fprintf(d.out, "%c", []rune("·▁▂▃▄▅▆▇█")[int(height)])
			if column%width == 0 {
				fmt.Fprintf(d.out, "\n%19s", "")
			}
		}
	}
}

// progressWriter prints a dot after every second without output, so that the demo does not appear to hang
// on a busy machine.
type progressWriter struct {
	mu    sync.Mutex // guards the fields below
	out   io.Writer
	dots  int
	timer *time.Timer
}

func newProgressWriter(out io.Writer) *progressWriter {
	s := &progressWriter{out: out}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer = time.AfterFunc(time.Second, s.dot)
	return s
}

func (s *progressWriter) dot() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dots++
	if s.dots == 1 {
		fmt.Fprint(s.out, "   ")
	}
	fmt.Fprint(s.out, ".")
	s.timer.Reset(time.Second)
}

// Write implements io.Writer.
func (s *progressWriter) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dots > 0 {
		fmt.Fprintln(s.out)
	}
	s.dots = 0
	s.timer.Reset(time.Second)
	return s.out.Write(p)
}
