package suite

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/bench/internal/service"
	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// fewEntries is the number of entries in the baseline case. It is not zero, because requests fail on a miss.
const fewEntries = 100

// serviceWorkloads returns the workloads with one instance of the HTTP service. Their names end with the number of
// entries and the memory limit in MiB.
func (r *Run) serviceWorkloads() (workloads []workload) {
	tight := 131<<20 + 400*int64(r.options.Entries) // 512 MiB for a million entries
	for _, limit := range []int64{0, tight} {
		for _, entries := range []uint64{fewEntries, r.options.Entries} {
			name := fmt.Sprintf("service/%s/%d", abbreviate(entries), limit>>20)
			workloads = append(workloads, workload{name: name, topology: topology{size: 1},
				supports: func(s system.System, _ int) bool {
					return isImdgo(s, 0) || (s.Local && entries > fewEntries)
				},
				run: func(ctx context.Context, c *cluster, round int) error {
					return r.service(ctx, c, name, entries, limit)
				}})
		}
	}
	return workloads
}

// service measures how a cache affects the requests of the process that embeds it.
func (r *Run) service(ctx context.Context, c *cluster, name string, entries uint64, limit int64) error {
	if err := c.fill(ctx, 0, entries); err != nil {
		return err
	}
	addr, err := call[string](ctx, c.processes[0], "Serve", limit)
	if err != nil {
		return err
	}
	var clients service.Clients
	clients.Add(addr)
	before, err := c.usage(ctx, false)
	if err != nil {
		return err
	}
	after := before
	resident := int64(0)
	start := time.Now()
	requests, err := r.sendRequests(ctx, &clients, name, c, entries, func() (err error) {
		const interval, progressEvery = 250 * time.Millisecond, 16
		for i := 1; time.Since(start) < r.options.Serve && err == nil; i++ {
			if err = sleep(ctx, min(interval, r.options.Serve)); err == nil {
				after, err = c.usage(ctx, false)
			}
			resident = max(resident, after.RSS)
			if i%progressEvery == 0 {
				r.progress("     %-13s has served for %v", c.system.Name, time.Since(start).Round(time.Second))
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	used := after.Sub(before)
	label := c.system.Name
	r.report.Add(name, label, report.CPUPerOp, float64(used.CPU)/float64(requests))
	r.report.Add(name, label, report.CollectorPerOp, float64(used.Collector)/float64(requests))
	r.report.Add(name, label, report.Collections, float64(used.Collections))
	r.report.Add(name, label, report.Resident, float64(resident))
	return nil
}

// sendRequests sends HTTP requests until during returns. It adds the results to the report, and returns the number
// of requests.
func (r *Run) sendRequests(ctx context.Context, clients *service.Clients, name string, c *cluster, keys uint64,
	during func() error) (int, error) {
	sending, stop := context.WithCancel(ctx)
	done := make(chan service.Result)
	go func() { done <- clients.Run(sending, r.options.Rate, keys) }()
	err := during()
	stop()
	result := <-done
	label := c.system.Name
	if err != nil {
		return 0, err
	}
	if len(result.Latencies) == 0 {
		return 0, errors.New("no request was sent")
	}
	if result.Failed > 0 {
		r.note("%s, %s: %d requests failed; first error: %v", name, label, result.Failed, result.FirstErr)
	}
	p99 := float64(quantile(result.Latencies, 0.99))
	longest := float64(quantile(result.Latencies, 1))
	r.report.Add(name, label, report.P50, float64(quantile(result.Latencies, 0.5)))
	r.report.Add(name, label, report.P99, p99)
	r.report.Add(name, label, report.Max, longest)
	r.progress("     %-13s %d of %d requests failed, p99 %s, max %s", label, result.Failed, len(result.Latencies),
		report.Duration(p99), report.Duration(longest))
	return len(result.Latencies), nil
}

// quantile returns the q-quantile of latencies, which must not be empty.
func quantile(latencies []time.Duration, q float64) time.Duration {
	sorted := slices.Sorted(slices.Values(latencies))
	return sorted[min(int(q*float64(len(sorted))), len(sorted)-1)]
}

// abbreviate formats n with the suffix k or M, if that is exact.
func abbreviate(n uint64) string {
	switch {
	case n%1_000_000 == 0:
		return fmt.Sprintf("%dM", n/1_000_000)
	case n%1000 == 0:
		return fmt.Sprintf("%dk", n/1000)
	}
	return fmt.Sprint(n)
}
