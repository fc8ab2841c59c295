// Package sampler periodically samples the statistics of this node for its health report. It also
// retains an hour of history for the whole cluster, so the statistics of a dead node remain
// available.
package sampler

import (
	"context"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/status/history"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/monitor"
)

// Config configures a Sampler.
type Config struct {
	Metrics *metrics.Node
	// Usage returns this node's per-map call counts since the process started.
	Usage func() []Usage
	// Invalidations returns the number of keys, tags and maps that were invalidated through this node.
	Invalidations func() uint64
	// Problems returns this node's problems, with an empty NodeID.
	Problems func() []monitor.Problem
	Clock    clock.Source
	// Fail stops the node after a panic.
	Fail func(error)
}

// Usage counts the calls on one node for one map.
type Usage struct {
	Map                  string
	Hits, Misses, Writes uint64
	Loads                metrics.Distribution // the durations of the load function's calls
	MaxIdle              time.Duration        // the MaxIdle option with which this process opened the map, or 0
}

// Sampler samples the statistics of this node and its cluster.
type Sampler struct {
	// History holds the samples of the last hour.
	History history.History

	cfg Config

	mu       sync.Mutex // guards the next three fields
	node     *node.Node // nil before Run
	previous counters
	stats    *health.Stats

	stop context.CancelFunc
	wg   panics.Group
}

// New returns a Sampler. The caller must call Run.
func New(cfg Config) *Sampler {
	s := &Sampler{cfg: cfg}
	s.wg.Fail = cfg.Fail
	return s
}

// Run samples in the background until Close is called.
func (s *Sampler) Run(n *node.Node) {
	var ctx context.Context
	ctx, s.stop = context.WithCancel(context.Background())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.node = n
	s.previous = s.readCounters()
	s.wg.Go(func() {
		ticker := time.NewTicker(health.Interval)
		defer ticker.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
				s.History.Add(s.cfg.Clock.Now(), s.sample(n.Monitor.Members()))
			}
		}
	})
}

// Close stops sampling, and waits for the goroutine to exit.
func (s *Sampler) Close() {
	s.stop()
	s.wg.Wait()
}

// Stats returns this node's statistics, or nil if the sampler has only just started. Calls in quick
// succession get the same result, because rates over a very short interval are meaningless.
func (s *Sampler) Stats() *health.Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.node != nil && time.Since(s.previous.at) >= health.Interval/2 {
		s.stats = s.measure()
	}
	return s.stats
}
