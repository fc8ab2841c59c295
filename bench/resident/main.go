// Command resident prints the peak resident memory and the latency of a service with a full cache, with and without
// the soft limit that imdgo gives the garbage collector. The instances only pretend to be in a container, so one that
// exceeds the limit is measured instead of killed. It requires Linux. See docs/memory.md.
//
// A run takes about six minutes. Each of three processes keeps a heap of its own alive, as one linked list, and the
// cache is full of values of 1,000 bytes. For 4 s, they serve 600 requests per second together. A request allocates
// 512 KiB and reads an entry, and every tenth also writes one. In a burst, each instance writes 64 values of 500 kB at
// once. A soft limit that is "off" means GOMEMLIMIT=off.
//
// The peak is the highest of any instance in five alternating rounds, and the other numbers are medians. The instances
// and the client share the machine, so one instance's collector also delays the others. The collector's time is Go's
// estimate, and includes its work on idle CPUs.
//
// It is a program of its own, because the other systems of the benchmark would add to the resident memory.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

const (
	mib        = 1 << 20
	instances  = 3
	rate       = 600 // requests per second, to all instances together
	writeEvery = 10  // every tenth request writes an entry
	maxConns   = 32  // per instance; further requests queue, which counts toward their latency
)

// A scenario is a service in a container.
type scenario struct {
	Container, Heap int64   // the container's limit, and the service's own live heap, in bytes
	Percent         float64 // the memory budget; 0 for no cache
	HasBurst        bool    // large values are written while requests arrive
}

var scenarios = []scenario{
	{Container: 256 * mib, Heap: 102 * mib},
	{Container: 256 * mib, Heap: 102 * mib, Percent: 20},
	{Container: 256 * mib, Heap: 64 * mib, Percent: 20, HasBurst: true},
	{Container: 256 * mib, Heap: 64 * mib, Percent: 30},
	{Container: 512 * mib, Heap: 150 * mib},
	{Container: 512 * mib, Heap: 150 * mib, Percent: 20},
}

// A variant is one row of the table.
type variant struct {
	scenario
	hasSoftLimit bool
}

// A result describes one round of a variant.
type result struct {
	peak      float64 // the largest resident memory of any instance, in bytes
	entries   float64
	p99       float64 // in nanoseconds
	collector float64 // CPU time per request, in nanoseconds
}

func main() {
	serveIfChild()
	rounds := flag.Int("rounds", 5, "`number` of rounds")
	duration := flag.Duration("duration", 4*time.Second, "`duration` of the requests in each round")
	flag.Parse()
	log.SetFlags(log.Ltime)
	if *rounds < 1 || *duration < time.Second {
		log.Fatal("there must be at least one round, of at least a second")
	}
	if err := run(*rounds, *duration); err != nil {
		log.Fatal(err)
	}
}

func run(rounds int, duration time.Duration) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	var variants []variant
	for _, s := range scenarios {
		variants = append(variants, variant{s, false})
		if s.Percent > 0 {
			variants = append(variants, variant{s, true})
		}
	}
	results := make([][]result, len(variants))
	for round := range rounds {
		for i, v := range variants {
			r, err := measure(ctx, v, duration)
			if err != nil {
				return fmt.Errorf("measuring %+v: %w", v, err)
			}
			log.Printf("round %d of %d, row %d of %d: %.0f MiB, p99 %s", round+1, rounds, i+1, len(variants),
				r.peak/mib, report.Duration(r.p99))
			results[i] = append(results[i], r)
		}
	}
	printTable(os.Stdout, variants, results)
	return nil
}

// measure starts the instances, fills their cache, and sends them requests for the given duration.
func measure(ctx context.Context, v variant, duration time.Duration) (result, error) {
	members, err := subprocess.FreeAddrs(instances)
	if err != nil {
		return result{}, err
	}
	env := []string{childEnv + "=1", "GOGC=100", "GOMEMLIMIT=off"}
	if v.hasSoftLimit {
		env[2] = "GOMEMLIMIT="
	}
	var processes []*subprocess.Process
	for range instances {
		cmd := subprocess.Command(env)
		cmd.Stderr = os.Stderr
		p, err := subprocess.Start(cmd)
		if err != nil {
			return result{}, err
		}
		defer p.Kill()
		processes = append(processes, p)
	}
	addrs, err := callAll[string](ctx, processes, "Start", func(i int) any { return StartArgs{v.scenario, members, i} })
	if err != nil {
		return result{}, err
	}
	before, err := callAll[Usage](ctx, processes, "Usage", noArgs)
	if err != nil {
		return result{}, err
	}
	latencies, err := sendRequests(ctx, v.scenario, processes, addrs, duration)
	if err != nil {
		return result{}, err
	}
	after, err := callAll[Usage](ctx, processes, "Usage", noArgs)
	if err != nil {
		return result{}, err
	}
	slices.Sort(latencies)
	r := result{entries: float64(before[0].Entries), p99: float64(latencies[len(latencies)*99/100])}
	for i := range after {
		r.peak = max(r.peak, float64(after[i].Peak))
		r.collector += float64(after[i].Collector-before[i].Collector) / float64(len(latencies))
	}
	return r, nil
}

// sendRequests sends requests at a fixed rate, regardless of pending ones, and returns their latencies. It also causes
// the scenario's burst.
func sendRequests(ctx context.Context, s scenario, processes []*subprocess.Process, addrs []string,
	duration time.Duration) ([]time.Duration, error) {
	group, ctx := errgroup.WithContext(ctx)
	if s.HasBurst {
		group.Go(func() error {
			_, err := callAll[struct{}](ctx, processes, "Burst", noArgs)
			return err
		})
	}
	client := &http.Client{Timeout: 30 * time.Second,
		Transport: &http.Transport{MaxConnsPerHost: maxConns, MaxIdleConnsPerHost: maxConns}}
	defer client.CloseIdleConnections()
	latencies := make([]time.Duration, int(duration.Seconds()*rate))
	start := time.Now()
	for i := 0; i < len(latencies) && ctx.Err() == nil; i++ {
		time.Sleep(time.Until(start.Add(time.Duration(i) * time.Second / rate)))
		method := http.MethodGet
		if i%writeEvery == 0 {
			method = http.MethodPut
		}
		url := fmt.Sprintf("http://%s/%d", addrs[i%instances], rand.Uint64N(s.keys()))
		sent := time.Now()
		group.Go(func() error {
			err := request(ctx, client, method, url)
			latencies[i] = time.Since(sent)
			return err
		})
	}
	return latencies, group.Wait()
}

func request(ctx context.Context, client *http.Client, method, url string) error {
	r, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return err
	}
	response, err := client.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %s", method, url, response.Status, body)
	}
	return err
}

func noArgs(int) any { return struct{}{} }

// callAll calls a method of all instances concurrently, and returns their results.
func callAll[R any](ctx context.Context, processes []*subprocess.Process, method string, args func(i int) any) ([]R,
	error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	results := make([]R, len(processes))
	var group errgroup.Group
	for i, p := range processes {
		group.Go(func() error { return p.Call(ctx, method, args(i), &results[i]) })
	}
	if err := group.Wait(); err != nil {
		return nil, fmt.Errorf("%s: %w", method, err)
	}
	return results, nil
}

// printTable prints the highest peak of all rounds, because one is enough to be killed, and otherwise medians.
func printTable(w io.Writer, variants []variant, results [][]result) {
	fmt.Fprintln(w, "| container | the service's heap | budget | entries | soft limit | peak resident memory | p99 | "+
		"(min – max) | collector's CPU time per request |")
	fmt.Fprintln(w, "|---|---|---|---|---|---|---|---|---|")
	for i, v := range variants {
		var peaks, entries, p99s, collector []float64
		for _, r := range results[i] {
			peaks = append(peaks, r.peak)
			entries = append(entries, r.entries)
			p99s = append(p99s, r.p99)
			collector = append(collector, r.collector)
		}
		softLimit := "off"
		if v.hasSoftLimit {
			softLimit = "on"
		}
		peak := slices.Max(peaks)
		fmt.Fprintf(w, "| %d MiB | %d MiB | %s | %.0f | %s | %.0f MiB, %.0f %% | %s | (%s – %s) | %s |\n",
			v.Container/mib, v.Heap/mib, v.describeBudget(), report.Median(entries), softLimit,
			peak/mib, 100*peak/float64(v.Container), report.Duration(report.Median(p99s)),
			report.Duration(slices.Min(p99s)), report.Duration(slices.Max(p99s)),
			report.Duration(report.Median(collector)))
	}
}

func (s scenario) describeBudget() string {
	switch {
	case s.Percent == 0:
		return "no cache"
	case s.HasBurst:
		return fmt.Sprintf("%v %%, with a burst", s.Percent)
	}
	return fmt.Sprintf("%v %%", s.Percent)
}

// keys returns the number of keys in use. Their values alone would fill the budget.
func (s scenario) keys() uint64 {
	return max(1, uint64(float64(s.Container)*s.Percent/100/valueBytes))
}
