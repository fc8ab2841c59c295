package suite

import (
	"context"
	"errors"
	"math"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/node"
	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/internal/testutil/testnet"
)

// leaderFailure describes one way in which a cluster loses its leader.
type leaderFailure struct {
	name, title string
	needsHosts  bool // each node has its own address
	// inject causes the failure on the node with the given index.
	inject func(*cluster, int) error
}

var leaderFailures = []leaderFailure{
	{"failover/idle", "kill -9 of the leader", false, (*cluster).kill},
	{"failover/paused", "the leader is stopped by a signal", false, (*cluster).pause},
	{"failover/cut", "the leader's host is cut off", true, (*cluster).isolate},
}

// peerFailoverRounds limits the failover rounds of other systems, which take seconds to recover.
const peerFailoverRounds = 5

func (c *cluster) kill(i int) error {
	c.processes[i].Kill()
	return nil
}

func (c *cluster) pause(i int) error { return c.processes[i].Cmd.Process.Signal(syscall.SIGSTOP) }

// isolate drops all packets from and to node i.
func (c *cluster) isolate(i int) error {
	cut := func(l *testnet.Condition) { l.Cut = true }
	for other := range c.size {
		if other != i {
			c.network.Update(host(i), host(other), cut)
			c.network.Update(host(other), host(i), cut)
		}
	}
	return nil
}

// failover returns a workload that injects a leader failure while another node writes, and measures how long
// writes are unavailable.
func (r *Run) failover(l leaderFailure) func(context.Context, *cluster, int) error {
	return func(ctx context.Context, c *cluster, round int) error {
		const warmup = 500 * time.Millisecond
		leader, err := c.leader(ctx)
		if err != nil {
			return err
		}
		survivor := (leader + 1) % c.size
		var acknowledged []node.Span
		writing, ctx := errgroup.WithContext(ctx)
		writing.Go(func() (err error) {
			acknowledged, err = call[[]node.Span](ctx, c.processes[survivor], "ProbeWrites", none{})
			return err
		})
		err = sleep(ctx, warmup)
		lostAt := time.Now().UnixNano()
		if err == nil {
			err = errors.Join(l.inject(c, leader), c.waitForWrite(ctx, survivor, lostAt))
		}
		_, stopErr := call[none](ctx, c.processes[survivor], "StopProbeWrites", none{})
		if err := errors.Join(err, stopErr, writing.Wait()); err != nil {
			return err
		}
		elapsed, err := failoverTime(acknowledged, lostAt)
		if err != nil {
			return err
		}
		r.report.Add(l.name, c.system.Name, report.Time, float64(elapsed))
		r.progress("  %d  %-13s %s", round+1, c.system.Name, report.Duration(float64(elapsed)))
		return nil
	}
}

// waitForWrite waits until node i has acknowledged a write that started after lostAt, the Unix
// time in nanoseconds at which the leader failed.
func (c *cluster) waitForWrite(ctx context.Context, i int, lostAt int64) error {
	const interval = 50 * time.Millisecond
	for limit := time.Now().Add(c.system.FailoverTimeout); time.Now().Before(limit); {
		if err := sleep(ctx, interval); err != nil {
			return err
		}
		newest, err := call[int64](ctx, c.processes[i], "LastAckedWrite", none{})
		if err != nil || newest >= lostAt {
			return err
		}
	}
	return nil // failoverTime reports the failure
}

// failoverTime returns the time from the loss of the leader to the first acknowledgement of a write that
// started after it.
func failoverTime(acknowledged []node.Span, lostAt int64) (time.Duration, error) {
	first := int64(math.MaxInt64)
	for _, w := range acknowledged {
		if w.Start >= lostAt {
			first = min(first, w.End)
		}
	}
	if first == math.MaxInt64 {
		return 0, errors.New("no write was acknowledged after the loss of the leader")
	}
	return time.Duration(first - lostAt), nil
}
