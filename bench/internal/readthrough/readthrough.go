// Package readthrough measures a service whose instances read the rows of a database through a cache, and invalidate
// the rows that they update. [Measure] runs it on real processes, and [Simulate] in virtual time.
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

	zipfRows     = 20_000
	zipfExponent = 1.01
	zipfTTL      = 2 * time.Second // short, so that a round reaches a steady state

	hotRows  = 500
	hotShare = 0.9
	hotTTL   = time.Hour
)

// A Workload describes the service and its traffic. Requests arrive at random times, regardless of pending ones, and
// each goes to a random instance.
type Workload struct {
	Cache    string        // one of Caches
	Query    time.Duration // how long the database takes for a read
	Rate     int           // requests per second to the service as a whole
	Duration time.Duration

	// FixedHits replaces the Zipf distribution. Nine in ten reads are of rows that every instance has cached, and the
	// others of new rows, so all caches have the same hit ratio.
	FixedHits bool
}

func (w Workload) ttl() time.Duration {
	if w.FixedHits {
		return hotTTL
	}
	return zipfTTL
}

// A Result describes the requests of one measurement.
type Result struct {
	Reads   []Read
	Updates int
	// Stale counts the reads that returned an older row than an update that had returned before they started.
	Stale     int
	Queries   int
	QueryTime time.Duration // the mean; in real time, timers make it longer than Workload.Query
	CPU       time.Duration // of the instances and the Redis server; only from Measure
	Messages  int           // writes to connections between instances; only from Simulate
}

// A Read is a request that has returned a row.
type Read struct {
	Instance int
	Latency  time.Duration
}

// Requests returns the number of reads and updates.
func (r Result) Requests() int { return len(r.Reads) + r.Updates }

// Latencies returns the latency of each read.
func (r Result) Latencies() (latencies []time.Duration) {
	for _, read := range r.Reads {
		latencies = append(latencies, read.Latency)
	}
	return latencies
}

// MeanRead returns the mean latency of a read.
func (r Result) MeanRead() time.Duration { return mean(r.Latencies()) }

// QueriesPerThousand returns the number of queries per 1,000 reads.
func (r Result) QueriesPerThousand() float64 {
	return 1000 * float64(r.Queries) / float64(len(r.Reads))
}

// MessagesPerRequest returns the number of messages per request.
func (r Result) MessagesPerRequest() float64 { return float64(r.Messages) / float64(r.Requests()) }

// mean returns the mean of durations, or 0 if there are none.
func mean(durations []time.Duration) time.Duration {
	var sum time.Duration
	for _, d := range durations {
		sum += d
	}
	return sum / time.Duration(max(len(durations), 1))
}

// A generator sends the requests of a workload, which are the same for every cache, and checks the responses.
type generator struct {
	workload  Workload
	database  *database
	instances []table
	random    *rand.Rand
	zipf      func() int
	newest    int // with FixedHits, the highest ID that has been read

	mu       sync.Mutex  // guards the fields below
	versions map[int]int // by ID, the highest version whose update has returned
	result   Result
}

func newGenerator(w Workload, db *database, instances []table) *generator {
	return &generator{
		workload:  w,
		database:  db,
		instances: instances,
		random:    rand.New(rand.NewPCG(3, 4)),
		zipf:      load.Zipf(zipfRows, zipfExponent),
		newest:    hotRows,
		versions:  make(map[int]int),
	}
}

// preload caches the rows that FixedHits reads repeatedly. Each instance is the first to read some of them.
func (g *generator) preload(ctx context.Context) error {
	if !g.workload.FixedHits {
		return nil
	}
	for turn := range instances {
		for id := range hotRows {
			if err := g.read(ctx, (id+turn)%instances, id); err != nil {
				return err
			}
		}
	}
	return nil
}

// run sends requests for the given time, and waits for the responses. It stops at the first failure.
func (g *generator) run(ctx context.Context, d time.Duration) (Result, error) {
	g.result = Result{}
	g.database.takeQueries()
	requests, sending := errgroup.WithContext(ctx)
	start := time.Now()
	for at := time.Duration(0); at < d && sending.Err() == nil; at += g.nextGap() {
		time.Sleep(time.Until(start.Add(at)))
		instance := g.random.IntN(instances)
		isUpdate := g.random.Float64() < updateShare
		id := g.nextID(isUpdate)
		requests.Go(func() error {
			if isUpdate {
				return g.update(sending, instance, id)
			}
			return g.read(sending, instance, id)
		})
	}
	if err := requests.Wait(); err != nil {
		return Result{}, err
	}
	queries := g.database.takeQueries()
	g.result.Queries = len(queries)
	g.result.QueryTime = mean(queries)
	return g.result, context.Cause(ctx)
}

// nextGap returns the time until the next request.
func (g *generator) nextGap() time.Duration {
	return time.Duration(g.random.ExpFloat64() * float64(time.Second) / float64(g.workload.Rate))
}

// nextID returns the row of the next request.
func (g *generator) nextID(isUpdate bool) int {
	switch {
	case !g.workload.FixedHits:
		return g.zipf()
	case isUpdate:
		return hotRows // a row that is never read, so that the hit ratio stays the same
	case g.random.Float64() < hotShare:
		return g.random.IntN(hotRows)
	}
	g.newest++
	return g.newest
}

func (g *generator) read(ctx context.Context, instance, id int) error {
	g.mu.Lock()
	current := g.versions[id]
	g.mu.Unlock()

	start := time.Now()
	got, err := g.instances[instance].read(ctx, id)
	latency := time.Since(start)
	if err != nil {
		return fmt.Errorf("reading row %d: %w", id, err)
	}
	if got.Product.ID != int64(id) {
		return fmt.Errorf("reading row %d: got row %d", id, got.Product.ID)
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	g.result.Reads = append(g.result.Reads, Read{instance, latency})
	if got.Version < current {
		g.result.Stale++
	}
	return nil
}

func (g *generator) update(ctx context.Context, instance, id int) error {
	updated, err := g.instances[instance].update(ctx, id)
	if err != nil {
		return fmt.Errorf("updating row %d: %w", id, err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.result.Updates++
	g.versions[id] = max(g.versions[id], updated.Version)
	return nil
}
