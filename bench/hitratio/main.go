// Hitratio replays request traces through imdgo's eviction policies and through other caches, and prints
// their hit ratios.
//
//	go run ./hitratio -traces DIR -svg hitratio/hitratio.svg
//	go run ./hitratio -traces DIR -policies imdgo
//	go run ./hitratio -traces DIR -only 2_pools,multi3,sprite,web07 -sizes 5,25 -scenarios S3FIFO
//
// DIR holds the public traces as NAME.u32.gz: one little-endian 32-bit key per request, compressed with gzip. They are
// not in the repository; docs/benchmarks.md#hit-ratios names their authors. -only generated runs without them. imdgo's
// results are deterministic.
//
// imdgo's policies are driven as in a single-node cache: a hit marks the entry as read, a miss adds an
// entry, and entries are evicted in the policy's order until the cache is within its capacity. The other caches are
// driven through their public APIs, and asynchronous ones are flushed so that they stay within their
// capacity. All caches hold the same number of entries, given as a percentage of the trace's distinct keys.
// The baseline is Belady's optimal offline policy.
//
// With -scenarios, it instead replays the traces through imdgo's state machine, with entries of different
// sizes and with two maps in one memory budget. Each cell is the percentage of hits, as the mean over the budgets of
// -sizes. With -scenarios LRU, that policy's additional 96 bytes per entry count against the budget. The scenarios are:
//
//   - sizes: Values have 16 bytes to 16 KiB, log-uniformly and regardless of their popularity.
//   - sizes+scan: The same, and each request also writes a value of 16 bytes to the same map, which is never read.
//   - unread map: Values have 200 bytes. Each request also writes one to a second map, which is never read.
//   - two maps: Values have 200 bytes. Each request is followed by a Zipf request to a second map, and the hits of both
//     maps count.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "hitratio:", err)
		os.Exit(1)
	}
}

func run() error {
	dir := flag.String("traces", os.Getenv("IMDGO_TRACES"), "`directory` of the real traces, NAME.u32.gz; "+
		"defaults to $IMDGO_TRACES, or ../shared/traces next to the repository")
	only := flag.String("only", "", "`traces` to replay, separated by commas: names, or real, generated; all if empty")
	policies := flag.String("policies", "", "`policies` to run, separated by commas; all if empty")
	sizes := flag.String("sizes", "1,5,10,25", "cache `sizes`, in percent of a trace's distinct keys, or in "+
		"entries with the suffix e")
	jsonFile := flag.String("json", "", "write the results to this `file`")
	svgFile := flag.String("svg", "", "draw the averages into this `file`")
	scenarioPolicy := flag.String("scenarios", "", "run the scenarios with sizes and two maps, with this `policy`: "+
		"S3FIFO or LRU")
	quiet := flag.Bool("quiet", false, "do not show progress")
	flag.Parse()
	if flag.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", flag.Arg(0))
	}

	traces, err := chooseTraces(*dir, *only)
	if err != nil {
		return err
	}
	kinds, err := chooseKinds(*policies)
	if err != nil {
		return err
	}
	wanted, err := parseSizes(*sizes)
	if err != nil {
		return err
	}
	switch *scenarioPolicy {
	case "":
	case "S3FIFO":
		return printScenarios(os.Stdout, traces, command.S3FIFO, wanted)
	case "LRU":
		return printScenarios(os.Stdout, traces, command.LRU, wanted)
	default:
		return fmt.Errorf("unknown policy %q: want S3FIFO or LRU", *scenarioPolicy)
	}
	r := newReport(kinds, wanted)
	for _, t := range traces {
		for _, s := range wanted {
			entries := s.entriesFor(t)
			best := optimum(t, entries)
			for _, k := range kinds {
				progress(!*quiet, "%s, %d entries: %s", t.name, entries, k.name)
				hits, err := replay(t, k, entries)
				if err != nil {
					return fmt.Errorf("replaying %s through %s with %d entries: %w", t.name, k.name, entries, err)
				}
				r.add(result{t.name, t.real, s.String(), entries, k.name, len(t.keys), hits, best})
			}
		}
	}
	progress(!*quiet, "")
	r.print(os.Stdout)
	if *jsonFile != "" {
		if err := r.writeJSON(*jsonFile); err != nil {
			return fmt.Errorf("writing the results: %w", err)
		}
	}
	if *svgFile != "" {
		if err := os.WriteFile(*svgFile, []byte(r.chart()), 0o644); err != nil {
			return fmt.Errorf("drawing the chart: %w", err)
		}
	}
	return nil
}

// progress overwrites the status line on standard error.
func progress(show bool, format string, args ...any) {
	if show {
		fmt.Fprintf(os.Stderr, "\r\x1b[K"+format, args...)
	}
}

// replay returns a cache's number of hits on a trace.
func replay(t *trace, k kind, entries int) (hits int, err error) {
	c, err := k.open(entries, t.distinctKeys)
	if err != nil {
		return 0, err
	}
	defer c.close()
	for _, key := range t.keys {
		if c.request(key) {
			hits++
		}
	}
	return hits, nil
}

// size is a cache capacity, as a percentage of a trace's distinct keys or as a number of entries.
type size struct {
	percent float64
	entries int
}

func parseSizes(s string) (sizes []size, err error) {
	for field := range strings.SplitSeq(s, ",") {
		var res size
		if number, ok := strings.CutSuffix(field, "e"); ok {
			res.entries, err = strconv.Atoi(number)
		} else {
			res.percent, err = strconv.ParseFloat(field, 64)
		}
		inRange := res.entries >= 0 && res.percent >= 0 && res.percent <= 100
		if err != nil || !inRange || res == (size{}) {
			return nil, fmt.Errorf("size %q: want a percentage up to 100, or a number of entries as in 1000e", field)
		}
		sizes = append(sizes, res)
	}
	return sizes, nil
}

func (s size) entriesFor(t *trace) int {
	if s.entries > 0 {
		return s.entries
	}
	return max(1, int(s.percent*float64(t.distinctKeys)/100))
}

func (s size) String() string {
	if s.entries > 0 {
		return strconv.Itoa(s.entries)
	}
	return strconv.FormatFloat(s.percent, 'g', -1, 64) + "%"
}

// chooseTraces returns the traces in the comma-separated list only. If the list is empty, it returns all
// traces in dir and all generated ones.
func chooseTraces(dir, only string) (traces []*trace, err error) {
	names := strings.FieldsFunc(only, func(r rune) bool { return r == ',' })
	match := func(name, group string) bool {
		return len(names) == 0 || slices.Contains(names, name) || slices.Contains(names, group)
	}
	known := []string{"real", "generated"}
	for _, g := range generators {
		known = append(known, g.name)
		if match(g.name, "generated") {
			traces = append(traces, newTrace(g.name, false, g.keys()))
		}
	}
	// The trace directory must exist only if a real trace may be selected.
	if others := slices.DeleteFunc(slices.Clone(names), func(n string) bool {
		return n != "real" &&
			slices.Contains(known, n)
	}); len(names) == 0 || len(others) > 0 {
		files, err := traceFiles(dir)
		if err != nil {
			return nil, err
		}
		var found []*trace
		for _, file := range files {
			name := strings.TrimSuffix(filepath.Base(file), traceSuffix)
			known = append(known, name)
			if match(name, "real") {
				t, err := readTrace(name, file)
				if err != nil {
					return nil, err
				}
				found = append(found, t)
			}
		}
		traces = append(found, traces...)
	}
	for _, n := range names {
		if !slices.Contains(known, n) {
			return nil, fmt.Errorf("unknown trace %q: want one of %s", n, strings.Join(known, ", "))
		}
	}
	return traces, nil
}
