// Package readthrough measures a service whose instances read the rows of a database through a cache, and invalidate
// the rows that they update. [Measure] runs it on real processes.
package readthrough

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/load"
)

// Parameters common to all workloads. README.md and the captions in package report quote them.
const (
	instances   = 3
	updateShare = 0.01
	oneWay      = 200 * time.Microsecond
)

// A Workload describes the service and its traffic.
type Workload struct {
	Name     string        // the percentage of hits in a cache that the instances share, and Reads
	Rows     int           // in the database
	Exponent float64       // of the Zipf distribution of the reads; updates are uniform
	Reads    int           // per request, each after the one before
	Rate     int           // requests per second to the service as a whole
	TTL      time.Duration // of every entry
	Query    time.Duration // how long the database takes for a read
	// Delay is how long a packet takes between an instance and the database, Redis or another instance. Unless it is
	// zero, [Measure] must run in the namespace of package delay.
	Delay time.Duration
}

// Workloads lists what the benchmark measures. At these rates, two cores are less than 60 % busy with any cache.
// README.md and the labels in package report quote the parameters.
var Workloads = []Workload{
	{"99x5", 20_000, 1.47, 5, 300, 10 * time.Minute, time.Millisecond, oneWay},
	{"99x1", 20_000, 1.6, 1, 500, 10 * time.Minute, time.Millisecond, oneWay},
	{"90x5", 100_000, 1.2, 5, 300, 80 * time.Second, 10 * time.Millisecond, oneWay},
	{"90x1", 20_000, 1.2, 1, 500, 90 * time.Second, time.Millisecond, oneWay},
	{"56x1", 20_000, 1.01, 1, 500, 3500 * time.Millisecond, time.Millisecond, 0},
}

// A request reads rows, or updates one.
type request struct {
	gap      time.Duration // since the previous request
	instance int
	isUpdate bool
	ids      []int
}

// traffic draws the requests of a workload. They arrive at random times, and each goes to a random instance.
type traffic struct {
	Workload
	random *rand.Rand
	zipf   func() int
}

func newTraffic(w Workload, seed uint64) *traffic {
	random := rand.New(rand.NewPCG(seed, 1))
	return &traffic{w, random, load.ZipfFrom(random, w.Rows, w.Exponent)}
}

func (t *traffic) next() request {
	r := request{
		gap:      time.Duration(t.random.ExpFloat64() * float64(time.Second) / float64(t.Rate)),
		instance: t.random.IntN(instances),
		isUpdate: t.random.Float64() < updateShare,
	}
	if r.isUpdate {
		r.ids = []int{t.random.IntN(t.Rows)}
		return r
	}
	r.ids = make([]int, t.Reads)
	for i := range r.ids {
		r.ids[i] = t.zipf()
	}
	return r
}

// A Result describes the requests of one measurement.
type Result struct {
	Latencies       []time.Duration // of the requests that read
	UpdateLatencies []time.Duration
	Reads           int // of rows
	// Stale counts the reads that returned an older row than an update that had returned before their request started.
	Stale      int
	QueryTimes []time.Duration // timers make them longer than Workload.Query
	CPU        time.Duration   // of the instances and the Redis server
	Busy       float64         // the share of the machine's CPU time that was in use; 0 if unknown
}

// Requests returns the number of requests that read or updated.
func (r Result) Requests() int { return len(r.Latencies) + len(r.UpdateLatencies) }

// QueriesPerThousand returns the number of queries per 1,000 reads.
func (r Result) QueriesPerThousand() float64 {
	return 1000 * float64(len(r.QueryTimes)) / float64(r.Reads)
}

// A generator sends requests, regardless of pending ones, and checks the responses.
type generator struct {
	traffic   *traffic
	database  *database
	instances []table

	mu       sync.Mutex // guards the fields below
	versions []int      // by ID, the highest version whose update has returned
	result   Result
}

// run sends requests for the given time, and waits for the responses. It stops at the first failure.
func (g *generator) run(ctx context.Context, d time.Duration) (Result, error) {
	g.result = Result{}
	g.database.takeQueries()
	requests, sending := errgroup.WithContext(ctx)
	start := time.Now()
	for at := time.Duration(0); at < d && sending.Err() == nil; {
		r := g.traffic.next()
		at += r.gap
		time.Sleep(time.Until(start.Add(at)))
		requests.Go(func() error {
			if r.isUpdate {
				return g.update(sending, g.instances[r.instance], r.ids[0])
			}
			return g.read(sending, g.instances[r.instance], r.ids)
		})
	}
	if err := requests.Wait(); err != nil {
		return Result{}, err
	}
	g.result.QueryTimes = g.database.takeQueries()
	return g.result, context.Cause(ctx)
}

func (g *generator) read(ctx context.Context, instance table, ids []int) error {
	current := make([]int, len(ids))
	g.mu.Lock()
	for i, id := range ids {
		current[i] = g.versions[id]
	}
	g.mu.Unlock()

	start := time.Now()
	rows, err := instance.read(ctx, ids)
	latency := time.Since(start)
	if err != nil {
		return fmt.Errorf("reading rows %v: %w", ids, err)
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	g.result.Latencies = append(g.result.Latencies, latency)
	g.result.Reads += len(ids)
	for i, got := range rows {
		if got.Product.ID != int64(ids[i]) {
			return fmt.Errorf("reading row %d: got row %d", ids[i], got.Product.ID)
		}
		if got.Version < current[i] {
			g.result.Stale++
		}
	}
	return nil
}

func (g *generator) update(ctx context.Context, instance table, id int) error {
	start := time.Now()
	rows, err := instance.update(ctx, []int{id})
	latency := time.Since(start)
	if err != nil {
		return fmt.Errorf("updating row %d: %w", id, err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.result.UpdateLatencies = append(g.result.UpdateLatencies, latency)
	g.versions[id] = max(g.versions[id], rows[0].Version)
	return nil
}
