// Package readthrough measures a service whose instances read the rows of a database through a cache, and invalidate
// the rows that they update. [Measure] runs it on real processes.
package readthrough

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/load"
)

// Parameters common to all workloads. bench/doc.go and the captions in package report quote them.
const (
	instances   = 3
	updateShare = 0.01
	oneWay      = 200 * time.Microsecond
)

// A Workload describes the service and its traffic.
type Workload struct {
	Name     string        // the percentage of hits in a shared cache with uniform updates, and Reads
	Rows     int           // in the database
	Exponent float64       // of the Zipf distribution of the reads
	Reads    int           // per request, each after the one before
	Rate     int           // requests per second to the service as a whole
	TTL      time.Duration // of every entry
	Query    time.Duration // how long the database takes for a read
	// Delay is how long a packet takes between an instance and the database, Redis or another instance. Unless it is
	// zero, [Measure] must run in the namespace of package delay.
	Delay time.Duration
	// HotUpdates makes the updates follow the distribution of the reads. Otherwise they are uniform. Hardly any read
	// then follows an update of its row, so a round cannot tell whether invalidations work.
	HotUpdates bool
}

// Workloads lists what the benchmark measures. At these rates, two cores are less than 60 % busy with any cache.
// bench/doc.go and the labels in package report quote the parameters.
var Workloads = []Workload{
	{"99x1-hot", 20_000, 1.6, 1, 500, 10 * time.Minute, time.Millisecond, oneWay, true},
	{"90x5", 100_000, 1.2, 5, 300, 80 * time.Second, 10 * time.Millisecond, oneWay, false},
	{"99x5", 20_000, 1.47, 5, 300, 10 * time.Minute, time.Millisecond, oneWay, false},
	{"99x1", 20_000, 1.6, 1, 500, 10 * time.Minute, time.Millisecond, oneWay, false},
	{"90x1", 20_000, 1.2, 1, 500, 90 * time.Second, time.Millisecond, oneWay, false},
	{"56x1", 20_000, 1.01, 1, 500, 3500 * time.Millisecond, time.Millisecond, 0, false},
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
	spared []int // rows that no request updates
}

func newTraffic(w Workload, seed uint64) *traffic {
	random := rand.New(rand.NewPCG(seed, 1))
	return &traffic{Workload: w, random: random, zipf: load.ZipfFrom(random, w.Rows, w.Exponent)}
}

func (t *traffic) next() request {
	r := request{
		gap:      time.Duration(t.random.ExpFloat64() * float64(time.Second) / float64(t.Rate)),
		instance: t.random.IntN(instances),
		isUpdate: t.random.Float64() < updateShare,
	}
	if r.isUpdate {
		r.ids = []int{t.rowToUpdate()}
		return r
	}
	r.ids = make([]int, t.Reads)
	for i := range r.ids {
		r.ids[i] = t.zipf()
	}
	return r
}

func (t *traffic) rowToUpdate() int {
	for {
		var id int
		if t.HotUpdates {
			id = t.zipf()
		} else {
			id = t.random.IntN(t.Rows)
		}
		if !slices.Contains(t.spared, id) {
			return id
		}
	}
}

// A Result describes the requests of one measurement.
type Result struct {
	Latencies       []time.Duration // of the requests that read
	UpdateLatencies []time.Duration
	Reads           int // of rows
	// Stale counts the reads that returned an older row than an update that had returned before their request started.
	Stale int
	// LongestStale is the longest time from such an update to such a read, and LastStale the start of the last one.
	LongestStale time.Duration
	LastStale    time.Time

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

	mu      sync.Mutex               // guards the fields below
	updates map[int][]finishedUpdate // by ID, in the order in which they have returned
	result  Result
}

// A finishedUpdate is a version that readers must see from a certain time.
type finishedUpdate struct {
	version int
	at      time.Time
}

func newGenerator(t *traffic, db *database, instances []table) *generator {
	return &generator{traffic: t, database: db, instances: instances, updates: make(map[int][]finishedUpdate)}
}

// run sends requests for the given time, and waits for the responses. It stops at the first failure.
func (g *generator) run(ctx context.Context, d time.Duration) (Result, error) {
	g.mu.Lock()
	g.result = Result{}
	g.mu.Unlock()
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
	g.mu.Lock()
	defer g.mu.Unlock()
	g.result.QueryTimes = g.database.takeQueries()
	return g.result, context.Cause(ctx)
}

func (g *generator) read(ctx context.Context, instance table, ids []int) error {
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
		g.checkFreshness(ids[i], got.Version, start)
	}
	return nil
}

// checkFreshness records a read that started at the given time, if it is stale. The caller holds mu.
func (g *generator) checkFreshness(id, version int, start time.Time) {
	updates := g.updates[id]
	i := slices.IndexFunc(updates, func(u finishedUpdate) bool { return u.version > version })
	if i < 0 || !updates[i].at.Before(start) {
		return
	}
	g.result.Stale++
	g.result.LongestStale = max(g.result.LongestStale, start.Sub(updates[i].at))
	if start.After(g.result.LastStale) {
		g.result.LastStale = start
	}
}

// finishUpdate records that later reads must not return older rows. The caller holds mu.
func (g *generator) finishUpdate(rows []row) {
	for _, r := range rows {
		id := int(r.Product.ID)
		g.updates[id] = append(g.updates[id], finishedUpdate{r.Version, time.Now()})
	}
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
	g.finishUpdate(rows)
	return nil
}
