package suite

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/report"
)

// CaseIdle measures the CPU usage of an idle cluster.
const CaseIdle = "idle"

// settleTime is how long a new cluster takes to reach its steady state.
const settleTime = 2 * time.Second

// idle measures the CPU usage of an idle cluster that holds some entries.
func (r *Run) idle(ctx context.Context, c *cluster, round int) error {
	leader, err := c.leader(ctx)
	if err != nil {
		return err
	}
	if err := c.fill(ctx, leader, r.options.Keys); err != nil {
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
