// Package load generates load on a node and measures the latency of each call.
//
// The load is closed-loop: a caller starts a call when its previous one has returned. A stall therefore
// counts as one slow call, not as the many that would have arrived during it (coordinated omission).
package load

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// Spec describes a workload.
type Spec struct {
	Op      system.Op
	Callers int           // number of concurrent goroutines
	For     time.Duration // how long the workload runs
	Keys    uint64        // size of the key space, which is sampled uniformly
}

// TTL is the time to live of expiring writes. It is long enough that no entry expires during a run.
const TTL = time.Hour

// Result is the outcome of a workload. Ops and Latency cover only successful calls.
type Result struct {
	Ops       int64
	Elapsed   time.Duration // from the start of the first call to the return of the last
	Failed    int64         // number of failed calls
	FirstFail string        // the first error, if any
	Missed    int64         // reads that found nothing
	Latency   Latency
}

// Run runs the workload for spec.For, and waits for the calls in flight. Failed calls are reported in the
// result, not as an error.
func Run(ctx context.Context, n system.Node, spec Spec) (Result, error) {
	if spec.Callers < 1 || spec.Keys < 1 {
		return Result{}, fmt.Errorf("%d callers and %d keys: want at least one of each", spec.Callers, spec.Keys)
	}
	callers := make([]*caller, spec.Callers)
	all := newHistogram()
	start := time.Now()
	var running sync.WaitGroup
	for i := range callers {
		c := newCaller(n, spec, i, all)
		callers[i] = c
		running.Go(func() { c.run(ctx, start.Add(spec.For)) })
	}
	running.Wait()
	result := Result{Elapsed: time.Since(start)}
	for _, c := range callers {
		result.Ops += c.ops
		result.Failed += c.failed
		result.Missed += c.missed
		if result.FirstFail == "" && c.err != nil {
			result.FirstFail = c.err.Error()
		}
	}
	result.Latency = all.summary()
	return result, nil
}

// Value is the value of every entry: 100 bytes.
var Value = []byte("imdgo beside its peers: one hundred bytes, the same for all of them, as a session or a " +
	"price might be")[:100]

// Key returns the i-th key, which is 16 bytes long. It allocates, as an application's key would.
func Key(i uint64) string {
	var b [16]byte
	for at := len(b) - 1; at >= 0; at-- {
		b[at] = byte('0' + i%10)
		i /= 10
	}
	return string(b[:])
}

// sampleInterval is the sampling interval for local reads: only one in this many is timed, because timing a read
// costs more than the read itself.
const sampleInterval = 16

// caller is the state of one goroutine that generates load.
type caller struct {
	node      system.Node
	spec      Spec
	index     int
	rng       *rand.Rand
	latencies recorder

	ops, failed, missed int64
	err                 error // the first error
}

func newCaller(n system.Node, spec Spec, index int, all *histogram) *caller {
	return &caller{
		node:      n,
		spec:      spec,
		index:     index,
		rng:       rand.New(rand.NewPCG(uint64(index), 1)),
		latencies: recorder{histogram: all},
	}
}

func (c *caller) run(ctx context.Context, until time.Time) {
	defer c.latencies.Flush()
	for i := 0; ; i++ {
		if c.spec.Op == system.OpGet && i%sampleInterval != 0 {
			c.count(c.call(ctx))
			continue
		}
		start := time.Now()
		if start.After(until) || ctx.Err() != nil {
			return
		}
		err := c.call(ctx)
		c.count(err)
		if err == nil {
			c.latencies.Record(time.Since(start))
		}
	}
}

// count records the outcome of a call.
func (c *caller) count(err error) {
	if err == nil {
		c.ops++
		return
	}
	c.failed++
	if c.err == nil {
		c.err = err
	}
	time.Sleep(time.Millisecond) // avoid spinning on calls that fail immediately
}

func (c *caller) call(ctx context.Context) error {
	switch c.spec.Op {
	case system.OpSet:
		return c.node.Set(ctx, c.index, c.key(), Value, 0)
	case system.OpGet:
		return c.countMiss(c.node.Get(ctx, c.index, c.key()))
	}
	return fmt.Errorf("unknown operation %q", c.spec.Op)
}

func (c *caller) key() string { return Key(c.rng.Uint64N(c.spec.Keys)) }

func (c *caller) countMiss(value []byte, err error) error {
	if err == nil && value == nil {
		c.missed++
	}
	return err
}
