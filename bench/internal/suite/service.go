package suite

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/node"
	"github.com/inelpandzic/imdgo/bench/internal/process"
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
	if err := r.fillInSteps(ctx, c, entries); err != nil {
		return err
	}
	var clients service.Clients
	if _, err := c.serve(ctx, &clients, node.ServeArgs{MemoryLimit: limit}); err != nil {
		return err
	}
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

// serve starts the HTTP service on a node, and adds it to clients.
func (c *cluster) serve(ctx context.Context, clients *service.Clients, args node.ServeArgs) (string, error) {
	addr, err := process.Call[string](ctx, c.process(args.Node), node.OpServe, args)
	if err == nil {
		clients.Add(addr)
	}
	return addr, err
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
	r.report.Add(name, label, report.Requests, float64(len(result.Latencies)))
	r.report.Add(name, label, report.Failed, float64(result.Failed))
	r.report.Add(name, label, report.P50, float64(quantile(result.Latencies, 0.5)))
	r.report.Add(name, label, report.P99, p99)
	r.report.Add(name, label, report.Max, longest)
	r.progress("     %-13s %d of %d requests failed, p99 %s, max %s", label, result.Failed, len(result.Latencies),
		report.Duration(p99), report.Duration(longest))
	return len(result.Latencies), nil
}

// The cases in which instances of the HTTP service are stopped.
const (
	caseRolling = "restart/rolling"
	caseKill    = "restart/kill"
)

// rollingRestart performs a rolling restart under load, as docs/operating.md describes.
func (r *Run) rollingRestart(ctx context.Context, c *cluster, _ int) error {
	if err := c.fill(ctx, 0, 0, r.options.Keys); err != nil {
		return err
	}
	var clients service.Clients
	addrs := make([]string, c.size)
	for i := range addrs {
		var err error
		addrs[i], err = c.serve(ctx, &clients, node.ServeArgs{Node: i})
		if err != nil {
			return err
		}
	}
	_, err := r.sendRequests(ctx, &clients, caseRolling, c, r.options.Keys, func() error {
		for i, addr := range addrs {
			if err := sleep(ctx, r.options.Duration); err != nil {
				return err
			}
			clients.Remove(addr)
			if err := r.restart(ctx, c, i); err != nil {
				return err
			}
			if _, err := c.serve(ctx, &clients, node.ServeArgs{Node: i}); err != nil {
				return err
			}
		}
		return sleep(ctx, r.options.Duration)
	})
	return err
}

// restart closes a node, and waits until it is ready in a new process.
func (r *Run) restart(ctx context.Context, c *cluster, i int) error {
	if err := c.closeNode(ctx, i); err != nil {
		return err
	}
	c.process(i).Kill()
	p, err := r.startProcess(c, i)
	if err != nil {
		return err
	}
	c.processes[i] = p
	return c.open(ctx, i)
}

// killLeader kills the leader while the other instances serve. The leader gets no requests, because
// they would fail with any cache.
func (r *Run) killLeader(ctx context.Context, c *cluster, _ int) error {
	if err := c.fill(ctx, 0, 0, r.options.Keys); err != nil {
		return err
	}
	leader, err := c.leader(ctx)
	if err != nil {
		return err
	}
	var clients service.Clients
	for i := 1; i < c.size; i++ {
		if _, err := c.serve(ctx, &clients, node.ServeArgs{Node: (leader + i) % c.size}); err != nil {
			return err
		}
	}
	_, err = r.sendRequests(ctx, &clients, caseKill, c, r.options.Keys, func() error {
		if err := sleep(ctx, r.options.Duration); err != nil {
			return err
		}
		if now, err := c.leader(ctx); err != nil || now != leader {
			return errors.Join(errors.New("leader changed before it was killed"), err)
		}
		c.process(leader).Kill()
		return sleep(ctx, r.options.Duration)
	})
	return err
}
