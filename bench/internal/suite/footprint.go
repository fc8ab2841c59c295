package suite

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/report"
)

// settleTime is how long a new cluster takes to reach its steady state.
const settleTime = 2 * time.Second

// idle measures the CPU usage of an idle cluster that holds some entries.
func (r *Run) idle(ctx context.Context, c *cluster, round int) error {
	leader, err := c.leader(ctx)
	if err != nil {
		return err
	}
	if err := c.fill(ctx, leader, 0, r.options.Keys); err != nil {
		return err
	}
	if err := sleep(ctx, settleTime); err != nil {
		return err
	}
	if err := r.profile(ctx, c, CaseIdle, leader, true); err != nil {
		return err
	}
	before, err := c.usage(ctx, true)
	if err != nil {
		return err
	}
	start := time.Now()
	if err := sleep(ctx, r.options.Idle); err != nil {
		return err
	}
	after, err := c.usage(ctx, false)
	if err != nil {
		return err
	}
	if err := r.profile(ctx, c, CaseIdle, leader, false); err != nil {
		return err
	}
	percent := 100 * (after.CPU - before.CPU).Seconds() / time.Since(start).Seconds()
	r.report.Add(CaseIdle, c.system.Name, report.CorePercent, percent)
	r.progress("  %d  %-13s %.2f %% of a core", round+1, c.system.Name, percent)
	return nil
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}

// memory measures the memory growth per entry and node.
func (r *Run) memory(ctx context.Context, c *cluster, round int) error {
	leader, err := c.leader(ctx)
	if err != nil {
		return err
	}
	before, err := c.usage(ctx, true)
	if err != nil {
		return err
	}
	if err := c.fill(ctx, leader, 0, r.options.Entries); err != nil {
		return err
	}
	if err := sleep(ctx, time.Second); err != nil { // the followers catch up
		return err
	}
	after, err := c.usage(ctx, true)
	if err != nil {
		return err
	}
	storedEntries := float64(c.size) * float64(r.options.Entries)
	heap := float64(after.Heap-before.Heap) / storedEntries
	rss := float64(after.RSS-before.RSS) / storedEntries
	r.report.Add(CaseMemory, c.system.Name, report.HeapBytes, heap)
	r.report.Add(CaseMemory, c.system.Name, report.RSSBytes, rss)
	r.progress("  %d  %-13s heap %.0f, resident %.0f bytes per entry and node", round+1, c.system.Name, heap, rss)
	return nil
}
