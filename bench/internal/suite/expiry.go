package suite

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/node"
	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/bench/internal/report"
)

// expiringEntries is the number of entries that expire together.
const expiringEntries = 300_000

// expiry measures the latency of writes in a quiet cluster and during a mass expiry, on the leader
// and on a follower.
func (r *Run) expiry(ctx context.Context, c *cluster, round int) error {
	for _, where := range rotated([]string{onLeader, onFollower}, round) {
		at, err := c.find(ctx, where)
		if err != nil {
			return err
		}
		result, err := process.Call[node.ExpiryResult](ctx, c.process(at), node.OpExpiry,
			node.ExpiryArgs{Node: at, Entries: expiringEntries, Quiet: r.options.Duration})
		if err != nil {
			return err
		}
		name := CaseExpiry + "/" + where
		label := c.system.Name
		add := func(name string, latencies []time.Duration) {
			r.report.Add(name, label, report.P50, float64(quantile(latencies, 0.5)))
			r.report.Add(name, label, report.P99, float64(quantile(latencies, 0.99)))
		}
		add(name+"/quiet", result.Quiet)
		add(name+"/during", result.During)
		r.report.Add(name+"/during", label, report.Time, float64(result.Took))
		r.progress("  %d  %-18s %-13s p50 %v, quiet %v, removed within %v", round+1, name, label,
			quantile(result.During, 0.5), quantile(result.Quiet, 0.5), result.Took)
	}
	return nil
}
