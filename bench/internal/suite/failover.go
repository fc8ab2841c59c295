package suite

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/node"
	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/internal/testutil/testnet"
)

// leaderFailure describes one way in which a cluster loses its leader.
type leaderFailure struct {
	name, title string
	callers     int  // per node; 1 means a single caller on one survivor
	busy        bool // other goroutines saturate the CPUs
	needsHosts  bool // each node has its own address
	// inject causes the failure on the node with the given index.
	inject func(*cluster, context.Context, int) error
}

var leaderFailures = []leaderFailure{
	{"failover/idle", "kill -9 of the leader, one caller", 1, false, false, (*cluster).kill},
	{"failover/load", "kill -9 of the leader, 170 callers on each node", 170, false, false, (*cluster).kill},
	{"failover/busy", "kill -9 of the leader, one caller, four goroutines spin in each process", 1, true, false,
		(*cluster).kill},
	{"failover/paused", "the leader is stopped by a signal, one caller", 1, false, false, (*cluster).pause},
	{"failover/cut", "the leader's host is cut off, one caller", 1, false, true, isolate(true, true)},
	{"failover/mute", "all packets that the leader sends are lost, one caller", 1, false, true, isolate(true, false)},
	{"failover/deaf", "all packets to the leader are lost, one caller", 1, false, true, isolate(false, true)},
	{"failover/closed", "the leader is closed, one caller", 1, false, false, (*cluster).closeNode},
}

// peerFailoverRounds limits the failover rounds of other systems, which take seconds to recover.
const peerFailoverRounds = 5

func (c *cluster) kill(_ context.Context, i int) error {
	c.process(i).Kill()
	return nil
}

func (c *cluster) pause(_ context.Context, i int) error { return c.process(i).Pause() }

// isolate returns a failure that drops a node's outgoing packets, its incoming packets, or both.
func isolate(dropOutgoing, dropIncoming bool) func(*cluster, context.Context, int) error {
	return func(c *cluster, _ context.Context, i int) error {
		for other := range c.size {
			if other == i {
				continue
			}
			c.network.Update(host(i), host(other), func(l *testnet.Condition) { l.Cut = dropOutgoing })
			c.network.Update(host(other), host(i), func(l *testnet.Condition) { l.Cut = dropIncoming })
		}
		return nil
	}
}

func (c *cluster) closeNode(ctx context.Context, i int) error {
	_, err := process.Call[process.None](ctx, c.process(i), node.OpClose, i)
	return err
}

// failover returns a workload that injects a leader failure while other nodes write, and measures how long
// writes are unavailable.
func (r *Run) failover(l leaderFailure) func(context.Context, *cluster, int) error {
	return func(ctx context.Context, c *cluster, round int) error {
		const warmup = 500 * time.Millisecond
		timeout := 250 * time.Millisecond
		measure := failoverTime
		if c.system.Partitioned {
			timeout = c.system.FailoverTimeout
			measure = longestWrite
		}
		leader, err := c.leader(ctx)
		if err != nil {
			return err
		}
		for i := range c.size {
			if l.busy {
				if _, err := process.Call[process.None](ctx, c.process(i), node.OpSpin, 4); err != nil {
					return err
				}
			}
		}
		var mu sync.Mutex // guards acknowledged
		var acknowledged []node.Span
		writing, ctx := errgroup.WithContext(ctx)
		var survivors []int
		for i := range c.size {
			if l.callers == 1 && (i == leader || len(survivors) > 0) {
				continue
			}
			attempt := func() ([]node.Span, error) {
				return process.Call[[]node.Span](ctx, c.process(i), node.OpProbeWrites, node.ProbeWritesArgs{
					Node:    i,
					Callers: l.callers,
					Timeout: timeout,
				})
			}
			if i == leader {
				go func() { _, _ = attempt() }() // its process is killed, so no reply arrives
				continue
			}
			survivors = append(survivors, i)
			writing.Go(func() error {
				spans, err := attempt()
				mu.Lock()
				defer mu.Unlock()
				acknowledged = append(acknowledged, spans...)
				return err
			})
		}
		err = sleep(ctx, warmup)
		lostAt := time.Now().UnixNano()
		if err == nil {
			err = errors.Join(l.inject(c, ctx, leader), c.waitForWrites(ctx, survivors, lostAt))
		}
		for _, i := range survivors {
			_, haltErr := process.Call[process.None](ctx, c.process(i), node.OpStopProbeWrites, process.None{})
			err = errors.Join(err, haltErr)
		}
		if err := errors.Join(err, writing.Wait()); err != nil {
			return err
		}
		elapsed, err := measure(acknowledged, lostAt)
		if err != nil {
			return err
		}
		r.report.Add(l.name, c.system.Name, report.Time, float64(elapsed))
		r.progress("  %d  %-13s %s", round+1, c.system.Name, report.Duration(float64(elapsed)))
		return nil
	}
}

// waitForWrites waits until each writing survivor has acknowledged a write that started after lostAt, the Unix
// time in nanoseconds at which the leader failed.
func (c *cluster) waitForWrites(ctx context.Context, survivors []int, lostAt int64) error {
	const interval = 50 * time.Millisecond
	for limit := time.Now().Add(c.system.FailoverTimeout); time.Now().Before(limit); {
		if err := sleep(ctx, interval); err != nil {
			return err
		}
		all := true
		for _, i := range survivors {
			newest, err := process.Call[int64](ctx, c.process(i), node.OpLastAckedWrite, process.None{})
			if err != nil {
				return err
			}
			all = all && newest >= lostAt
		}
		if all {
			return nil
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

// longestWrite returns the duration of the longest write that the loss of a node may have delayed. It replaces
// failoverTime for partitioned systems, where only some partitions lose their leader, so other writes may
// succeed immediately.
func longestWrite(acknowledged []node.Span, lostAt int64) (elapsed time.Duration, err error) {
	for _, w := range acknowledged {
		if w.End >= lostAt {
			elapsed = max(elapsed, time.Duration(w.End-w.Start))
		}
	}
	if elapsed == 0 {
		return 0, errors.New("no write was acknowledged after the loss of the node")
	}
	return elapsed, nil
}
