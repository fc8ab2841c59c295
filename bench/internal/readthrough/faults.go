package readthrough

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/bench/internal/system"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// A Fault is something that happens to the processes of a service while it serves requests.
type Fault string

// The faults. A process that is killed starts again after a downtime.
const (
	NoFault Fault = "none"
	// WriterKilled kills an instance between its commit and its invalidation. In imdgo, it is not the leader.
	WriterKilled Fault = "writer"
	// CoordinatorKilled kills the Redis server, or the instance that is imdgo's leader.
	CoordinatorKilled Fault = "coordinator"
	// InstanceAdded starts a fourth instance.
	InstanceAdded Fault = "join"
)

// Faults lists the faults, after their baseline.
var Faults = []Fault{NoFault, WriterKilled, CoordinatorKilled, InstanceAdded}

// FaultWorkload is the traffic during the faults. Its rate lets two cores run one service for each at once.
var FaultWorkload = Workload{"faults", 20_000, 1.6, 1, 200, 10 * time.Minute, time.Millisecond, 0, true}

// popularRows returns the rows that are read most, in descending order.
func popularRows(t *traffic) []int {
	reads := make(map[int]int)
	for range 100_000 {
		reads[t.zipf()]++
	}
	byPopularity := func(a, b int) int { return cmp.Or(reads[b]-reads[a], a-b) }
	return slices.SortedFunc(maps.Keys(reads), byPopularity)
}

const (
	// maxDowntime is how long a killed process stays down. A short measurement takes a quarter of its time instead.
	maxDowntime = 5 * time.Second
	// finalPeriod is the end of a measurement, in which a stale read shows that the staleness persists.
	finalPeriod = 2 * time.Second
)

// A FaultResult describes the requests from a fault to the end of its measurement.
type FaultResult struct {
	Result
	IsStillStale bool
	Retries      int // requests that failed, and were repeated on another instance
}

// MeasureFaults is like [Measure], but runs one service for each of [Faults]. They run concurrently, and get the same
// requests. Each fault happens when its requests start.
func MeasureFaults(ctx context.Context, m Measurement) (map[Fault]FaultResult, error) {
	var mu sync.Mutex // guards results
	results := make(map[Fault]FaultResult)
	var ready sync.WaitGroup
	ready.Add(len(Faults))
	awaitOthers := func() { // their preloads would take the CPU
		ready.Done()
		ready.Wait()
	}
	services, ctx := errgroup.WithContext(ctx)
	for _, fault := range Faults {
		services.Go(func() error {
			r, err := measureFault(ctx, m, fault, awaitOthers)
			if err != nil {
				return fmt.Errorf("fault %s: %w", fault, err)
			}
			mu.Lock()
			defer mu.Unlock()
			results[fault] = r
			return nil
		})
	}
	return results, services.Wait()
}

// MeasureHealing is like [MeasureFaults], but runs only the service with [WriterKilled].
func MeasureHealing(ctx context.Context, m Measurement) (FaultResult, error) {
	return measureFault(ctx, m, WriterKilled, func() {})
}

func measureFault(ctx context.Context, m Measurement, fault Fault, awaitOthers func()) (r FaultResult, err error) {
	var d deployment
	defer func() { err = errors.Join(err, d.stop()) }()
	t := newTraffic(m.Workload, m.Seed)
	popular := popularRows(t)
	// The commit of a killed writer changes these rows, each of which is read about once per second. A later update
	// would repair them.
	t.spared = popular[10:20]
	g, err := d.start(ctx, m, t)
	awaitOthers()
	if err != nil {
		return r, err
	}
	b := &balancer{instances: g.instances}
	g.instances = slices.Repeat([]table{b}, instances)
	if _, err := g.run(ctx, warmup); err != nil {
		return r, err
	}

	machine := process.CurrentMachineTimes()
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error {
		in := injector{&d, g, b, min(maxDowntime, m.Duration/4)}
		return in.inject(ctx, m.Workload, fault, popular[0])
	})
	both.Go(func() (err error) {
		r.Result, err = g.run(ctx, m.Duration)
		r.IsStillStale = time.Since(r.LastStale) < finalPeriod
		return err
	})
	err = both.Wait()
	r.Busy = process.CurrentMachineTimes().BusySince(machine)
	r.Retries = int(b.retries.Load())
	return r, err
}

// An injector causes a fault, and ends it.
type injector struct {
	*deployment
	generator *generator
	balancer  *balancer
	downtime  time.Duration
}

// inject causes a fault, and then immediately updates a row. A random update would hardly ever meet a fault that lasts
// milliseconds, such as an election.
func (in injector) inject(ctx context.Context, w Workload, fault Fault, id int) error {
	restart, err := in.cause(ctx, w, fault)
	if err != nil {
		return err
	}
	restartTime := time.Now().Add(in.downtime)
	err = in.generator.update(ctx, in.balancer, id)
	if err != nil || restart == nil {
		return err
	}
	time.Sleep(time.Until(restartTime))
	return restart()
}

// cause returns a function that restarts the process that the fault has killed, if any.
func (in injector) cause(ctx context.Context, w Workload, fault Fault) (restart func() error, err error) {
	switch {
	case fault == NoFault:
		return nil, nil
	case fault == InstanceAdded:
		return nil, in.addInstance(ctx, w)
	case fault == CoordinatorKilled && in.redis != nil:
		return func() error { return in.restartRedis(ctx) }, in.killRedis()
	}
	victim, err := in.findVictim(ctx, fault)
	if err != nil {
		return nil, err
	}
	restart = func() error { return in.restart(ctx, victim) }
	if fault == WriterKilled {
		return restart, in.killWriter(ctx, victim)
	}
	in.kill(victim)
	return restart, nil
}

// findVictim returns the index of the instance that a fault kills.
func (in injector) findVictim(ctx context.Context, fault Fault) (int, error) {
	needsLeader := fault == CoordinatorKilled
	for i, p := range in.instances {
		var isLeader bool
		if err := p.Call(ctx, "IsLeader", struct{}{}, &isLeader); err != nil {
			return 0, err
		}
		if isLeader == needsLeader {
			return i, nil
		}
	}
	return 0, errors.New("the cache has neither a leader nor a server")
}

func (in injector) killWriter(ctx context.Context, i int) error {
	if err := in.instances[i].Call(ctx, "Commit", in.generator.traffic.spared, nil); err != nil {
		return err
	}
	in.kill(i)
	in.generator.finishLostUpdate()
	return nil
}

// finishLostUpdate records that reads must see the only update of the spared rows.
func (g *generator) finishLostUpdate() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, id := range g.traffic.spared {
		g.finishUpdate([]row{newRow(id, 1)})
	}
}

func (in injector) kill(i int) {
	in.instances[i].Kill()
	in.balancer.set(i, nil)
}

func (in injector) restart(ctx context.Context, i int) error {
	p, err := subprocess.Start(instanceCommand())
	if err != nil {
		return err
	}
	in.instances[i] = p
	return in.admit(ctx, i, in.bindAddrs[i], in.args.Members[i])
}

func (in injector) addInstance(ctx context.Context, w Workload) error {
	bindAddr, advertiseAddr, err := w.newAddr()
	if err != nil {
		return err
	}
	p, err := subprocess.Start(instanceCommand())
	if err != nil {
		return err
	}
	in.instances = append(in.instances, p)
	return in.admit(ctx, instances, bindAddr, advertiseAddr)
}

// admit sends requests to the process with index i once it is ready.
func (in injector) admit(ctx context.Context, i int, bindAddr, advertiseAddr string) error {
	client, err := in.serve(ctx, in.instances[i], bindAddr, advertiseAddr)
	if err != nil {
		return err
	}
	in.balancer.set(i, client)
	return nil
}

func (in injector) killRedis() error {
	server := in.redis
	in.redis = nil
	return server.Close()
}

func (in injector) restartRedis(ctx context.Context) (err error) {
	in.redis, err = system.StartRedisServerAt(ctx, in.redisAddr)
	return err
}

// A balancer sends requests to the running instances in turn. It repeats a request that fails on another instance, as
// a client would. It is safe for concurrent use.
type balancer struct {
	retries atomic.Int64

	mu        sync.Mutex // guards the fields below
	instances []table    // nil for one that is down
	turn      int
}

// set replaces the instance with index i, or adds one.
func (b *balancer) set(i int, instance table) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if i == len(b.instances) {
		b.instances = append(b.instances, nil)
	}
	b.instances[i] = instance
}

// next returns a running instance other than failed, which may be nil.
func (b *balancer) next(failed table) table {
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		b.turn = (b.turn + 1) % len(b.instances)
		if instance := b.instances[b.turn]; instance != nil && instance != failed {
			return instance
		}
	}
}

func (b *balancer) read(ctx context.Context, ids []int) ([]row, error) {
	return b.do(ctx, table.read, ids)
}

func (b *balancer) update(ctx context.Context, ids []int) ([]row, error) {
	return b.do(ctx, table.update, ids)
}

func (b *balancer) do(ctx context.Context, request func(table, context.Context, []int) ([]row, error),
	ids []int) ([]row, error) {
	first := b.next(nil)
	rows, err := request(first, ctx, ids)
	if err != nil {
		b.retries.Add(1)
		return request(b.next(first), ctx, ids)
	}
	return rows, nil
}
