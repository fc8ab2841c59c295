// Package queries counts the database queries of a service with several instances, each of which reads
// through imdgo or through its own otter. The caches are real. Only the network and time are simulated, so the
// results do not depend on the speed of the machine.
package queries

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/load"
)

// Parameters common to all workloads.
const (
	zipfExponent = 0.9
	keySize      = 16 // length of a load.Key, in bytes
)

// A Workload describes a service and its traffic. Each request reads one key on a random instance.
type Workload struct {
	Cache     string // one of Caches
	Instances int
	Keys      int
	ValueSize int
	Memory    int64 // budget of each instance, in bytes
	TTL       time.Duration
	Rate      int     // requests per second to the service as a whole
	Preload   bool    // every instance reads every key before the first request
	Aged      bool    // the preloaded entries expire at random times within the TTL, as in a long-running service
	Warmup    int     // unmeasured requests that are sent first; with otter, multiplied by Instances
	Requests  int     // measured requests
	Stops     []Stop  // in chronological order
	DataDir   string  // if set, the parent of imdgo's data directories
	Release   Release // of all instances at first
}

// A Release is a version of the service.
type Release struct {
	Number   int
	IsFaulty bool // its query returns wrong values
}

// A Stop takes an instance out of service during the measurement. At least one instance must remain.
type Stop struct {
	Instance int
	At       time.Duration // since the first measured request
	Down     time.Duration // until the instance starts again, at the same address; may exceed the measurement
	Crash    bool          // the process exits without closing its cache
	Release  Release       // with which the instance starts again
}

// Rollout returns the stops that restart n instances, one per interval.
func Rollout(n int, interval time.Duration, crash bool) []Stop {
	stops := make([]Stop, n)
	for i := range stops {
		stops[i] = Stop{Instance: i, At: time.Duration(i) * interval, Crash: crash}
	}
	return stops
}

// Deploy returns the stops that replace n instances with a release, one per interval.
func Deploy(n int, interval time.Duration, r Release) []Stop {
	stops := Rollout(n, interval, false)
	for i := range stops {
		stops[i].Release = r
	}
	return stops
}

// A Result describes a measurement.
type Result struct {
	Queries    []int // the number of database queries in each second
	WrongReads int   // the requests that got a value of a faulty release
}

// Total returns the number of all queries.
func (r Result) Total() (total int) {
	for _, n := range r.Queries {
		total += n
	}
	return total
}

// Peak returns the highest number of queries in one second.
func (r Result) Peak() int { return slices.Max(r.Queries) }

// Measure runs w in virtual time.
func Measure(t *testing.T, w Workload) (r Result, err error) {
	synctest.Test(t, func(t *testing.T) { r, err = measure(t.Context(), w) })
	return r, err
}

func measure(ctx context.Context, w Workload) (r Result, err error) {
	s := newService(w)
	defer func() { err = errors.Join(err, s.close()) }()
	var starting errgroup.Group
	for i := range w.Instances {
		starting.Go(func() error { return s.start(ctx, i, w.Release) })
	}
	if err := starting.Wait(); err != nil {
		return r, err
	}
	if w.Preload {
		if err := s.preload(ctx); err != nil {
			return r, err
		}
	}
	if _, err := s.serve(ctx, w.Warmup*s.independentCaches(), nil); err != nil {
		return r, err
	}
	return s.serve(ctx, w.Requests, w.Stops)
}

// service is a set of instances with a load balancer and a database.
type service struct {
	Workload
	deployment
	ready   []atomic.Pointer[instance] // nil while an instance receives no requests
	nextKey func() int                 // draws the index of the next key to request
	routing *rand.Rand                 // picks the instance for each request
	queries atomic.Int64               // number of database queries that no Result holds yet
	wrong   int                        // number of wrong reads that no Result holds yet
}

func newService(w Workload) *service {
	return &service{
		Workload:   w,
		deployment: newDeployment(w),
		ready:      make([]atomic.Pointer[instance], w.Instances),
		nextKey:    load.Zipf(w.Keys, zipfExponent),
		routing:    rand.New(rand.NewPCG(3, 4)),
	}
}

// start starts instance i, and routes requests to it once it is ready.
func (s *service) start(ctx context.Context, i int, r Release) error {
	in, err := s.open(ctx, i, r)
	if err != nil {
		return fmt.Errorf("starting instance %d: %w", i, err)
	}
	in.query = s.queryOf(r)
	s.ready[i].Store(in)
	return nil
}

func (s *service) close() (err error) {
	for i := range s.ready {
		if in := s.ready[i].Swap(nil); in != nil {
			err = errors.Join(err, in.close())
		}
	}
	return errors.Join(err, s.network.Close())
}

// A value is its key, followed by one of these.
const rightPadding, wrongPadding = ".", "x"

// queryOf returns the database query of a release. It takes no time, so no cache gains from coalescing concurrent
// misses.
func (s *service) queryOf(r Release) loader {
	padding := rightPadding
	if r.IsFaulty {
		padding = wrongPadding
	}
	return func(_ context.Context, key string) (string, error) {
		s.queries.Add(1)
		return key + strings.Repeat(padding, s.ValueSize-len(key)), nil
	}
}

// request reads a key on an instance, and checks the value.
func (s *service) request(ctx context.Context, in *instance, index int) error {
	key := load.Key(uint64(index))
	value, err := in.get(ctx, key, in.query)
	if err == nil && !strings.HasPrefix(value, key) {
		return fmt.Errorf("key %s: got the wrong value %.20q", key, value)
	}
	if strings.HasSuffix(value, wrongPadding) {
		s.wrong++
	}
	return err
}

func (s *service) preload(ctx context.Context) error {
	for i := range s.ready {
		for key := range s.Keys {
			if err := s.request(ctx, s.ready[i].Load(), key); err != nil {
				return err
			}
		}
	}
	if s.Aged {
		return s.age(ctx)
	}
	return nil
}

// age makes the entries look as if they had been loaded at random times during the last TTL.
func (s *service) age(ctx context.Context) error {
	time.Sleep(time.Minute) // imdgo reloads no younger entry, so all would become due together
	random := rand.New(rand.NewPCG(5, 6))
	for i := range s.independentCaches() {
		in := s.ready[i].Load()
		for key := range uint64(s.Keys) {
			remaining := s.TTL - time.Duration(random.Int64N(int64(s.TTL)))
			if err := in.expire(ctx, load.Key(key), remaining); err != nil {
				return err
			}
		}
	}
	return nil
}

// serve sends n requests at a fixed rate, each to a random instance that is ready, and performs the stops
// between them.
func (s *service) serve(ctx context.Context, n int, stops []Stop) (r Result, err error) {
	interval := time.Second / time.Duration(s.Rate)
	length := time.Duration(n) * interval
	var restarts errgroup.Group
	defer func() { err = errors.Join(err, restarts.Wait()) }()
	r.Queries = make([]int, (length+time.Second-1)/time.Second)
	s.queries.Store(0)
	s.wrong = 0
	start := time.Now()
	for at := time.Duration(0); at < length; at += interval {
		time.Sleep(time.Until(start.Add(at)))
		for len(stops) > 0 && stops[0].At <= at {
			stop := stops[0]
			stops = stops[1:]
			old := s.ready[stop.Instance].Swap(nil)
			if old == nil {
				return r, fmt.Errorf("instance %d is not ready at its stop after %v", stop.Instance, stop.At)
			}
			restarts.Go(func() error { return s.restart(ctx, old, stop, length) })
		}
		if err := s.request(ctx, s.pick(), s.nextKey()); err != nil {
			return r, err
		}
		r.Queries[at/time.Second] += int(s.queries.Swap(0))
	}
	r.WrongReads = s.wrong
	return r, nil
}

// pick returns a random instance that is ready.
func (s *service) pick() (in *instance) {
	for in == nil {
		in = s.ready[s.routing.IntN(s.Instances)].Load()
	}
	return in
}

// restart stops old, and starts its successor unless the measurement, of the given length, is over by then.
func (s *service) restart(ctx context.Context, old *instance, stop Stop, length time.Duration) error {
	returns := time.Now().Add(stop.Down)
	if stop.Crash {
		old.crash()
	} else if err := old.close(); err != nil {
		return err
	}
	if stop.Down >= length-stop.At {
		return nil
	}
	time.Sleep(time.Until(returns))
	return s.start(ctx, stop.Instance, stop.Release)
}
