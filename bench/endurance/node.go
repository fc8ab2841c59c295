package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/bench/internal/process"
)

// nodeEnv holds the settings of a child process, as JSON.
const nodeEnv = "IMDGO_ENDURANCE_NODE"

type settings struct {
	Addr    string
	Members []string
	Secret  string
	Budget  int64
	Rate    int       // calls per second
	Epoch   time.Time // when the keys start to drift
}

// A node is the cache of a child process, and its load.
type node struct {
	settings
	cache              *imdgo.Cache
	products, sessions *imdgo.Map[int64, item]
	carts              *imdgo.PartitionedMap[int64, item]
	// The ledgers hold numbered entries that must never be lost.
	ledger            *imdgo.Map[int, int]
	partitionedLedger *imdgo.PartitionedMap[int, int]

	stopping chan struct{}
	calls    sync.WaitGroup

	mu        sync.Mutex // guards the fields below
	next      sample
	cpu       time.Duration // until the previous sample
	evictions uint64        // until the previous sample
}

// A sample holds the state of a process, and what it has done since the previous sample.
type sample struct {
	RSS, Used  int64 // resident memory, and Stats.UsedBytes
	CPU        time.Duration
	Evictions  uint64
	IsLeader   bool
	Goroutines int
	Latencies  [classes][]time.Duration
	Errors     map[string]int
}

// serveIfChild returns only in the parent. A child serves requests until its standard input is closed.
func serveIfChild() {
	encoded := os.Getenv(nodeEnv)
	if encoded == "" {
		return
	}
	n := &node{stopping: make(chan struct{}), next: sample{Errors: make(map[string]int)}}
	if err := json.Unmarshal([]byte(encoded), &n.settings); err != nil {
		log.Fatal(err)
	}
	if err := n.open(); err != nil {
		log.Fatal(err)
	}
	err := process.Serve(os.Stdin, os.Stdout, map[string]process.Handler{
		"ready": action(n.waitReady), "fill": action(n.fill), "load": action(n.startLoad), "close": action(n.close),
		"record": action(n.record), "audit": action(n.audit), "verify": action(n.verify),
		"sample": process.HandlerFor(n.sample), "measure": process.HandlerFor(n.measure),
	})
	if err != nil {
		log.Fatal(err)
	}
	os.Exit(0)
}

// action adapts a function without a result to a handler.
func action[Args any](f func(context.Context, Args) error) process.Handler {
	return process.HandlerFor(func(args Args) (none, error) {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		defer cancel()
		return none{}, f(ctx, args)
	})
}

type none = process.None

func (n *node) open() (err error) {
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	n.cache, err = imdgo.New(imdgo.WithBindAddr(n.Addr), imdgo.WithMembers(n.Members...), imdgo.WithSecret(n.Secret),
		imdgo.WithMemoryBytes(n.Budget), imdgo.WithLogger(logger))
	if err != nil {
		return err
	}
	var errs [5]error
	n.products, errs[0] = imdgo.OpenMap[int64, item](n.cache, "products", imdgo.TTL(20*time.Minute),
		imdgo.TagsFunc(func(key int64, _ item) []string { return []string{tagOf(key)} }))
	n.sessions, errs[1] = imdgo.OpenMap[int64, item](n.cache, "sessions")
	n.carts, errs[2] = imdgo.OpenPartitionedMap[int64, item](n.cache, "carts", imdgo.TTL(20*time.Minute))
	n.ledger, errs[3] = imdgo.OpenMap[int, int](n.cache, "ledger", imdgo.NoEviction)
	n.partitionedLedger, errs[4] = imdgo.OpenPartitionedMap[int, int](n.cache, "partitioned-ledger", imdgo.NoEviction)
	return errors.Join(errs[:]...)
}

func (n *node) waitReady(ctx context.Context, _ none) error { return n.cache.WaitReady(ctx) }

// fill writes more than fits to both kinds of maps, the most popular keys last.
func (n *node) fill(ctx context.Context, _ none) error {
	batch := n.Budget / meanSize / 500
	for first := -400 * batch; first < 0; first += batch {
		items := make(map[int64]item)
		for i := range batch {
			items[first+i] = itemOf(first + i)
		}
		if err := errors.Join(n.products.SetMany(ctx, items), n.carts.SetMany(ctx, items)); err != nil {
			return err
		}
	}
	return nil
}

func (n *node) startLoad(context.Context, none) error {
	n.calls.Go(n.generate)
	return nil
}

// close shuts down as a service should: it finishes its calls first.
func (n *node) close(context.Context, none) error {
	close(n.stopping)
	n.calls.Wait()
	return n.cache.Close()
}

// record writes entry i of the ledgers.
func (n *node) record(ctx context.Context, i int) error {
	return errors.Join(n.ledger.Set(ctx, i, i), n.partitionedLedger.Set(ctx, i, i))
}

// audit checks that this node reads the first count entries of the ledgers.
func (n *node) audit(ctx context.Context, count int) error {
	if err := n.cache.WaitReady(ctx); err != nil {
		return err
	}
	keys := make([]int, count)
	for i := range keys {
		keys[i] = i
	}
	partitioned, err := n.partitionedLedger.GetMany(ctx, keys...)
	if err != nil {
		return err
	}
	replicated := n.ledger.GetMany(keys...)
	if len(replicated) < count || len(partitioned) < count {
		return fmt.Errorf("of %d acknowledged writes, the replicated map has %d, and the partitioned map %d", count,
			len(replicated), len(partitioned))
	}
	return nil
}

func (n *node) verify(ctx context.Context, _ none) error {
	_, err := n.cache.Cluster().Verify(ctx)
	return err
}

func (n *node) sample(none) (sample, error) {
	stats := n.cache.Stats()
	usage, err := process.CurrentUsage()
	n.mu.Lock()
	defer n.mu.Unlock()
	s := n.next
	s.RSS = usage.RSS
	s.Used = stats.UsedBytes
	s.CPU = usage.CPU - n.cpu
	s.Evictions = stats.Evictions - n.evictions
	s.IsLeader = stats.Leader == stats.NodeID
	s.Goroutines = runtime.NumGoroutine()
	n.next = sample{Errors: make(map[string]int)}
	n.cpu = usage.CPU
	n.evictions = stats.Evictions
	return s, err
}

// A footprint is what a process retains, without garbage and calls in flight.
type footprint struct {
	Heap, Used int64 // the live heap, and Stats.UsedBytes
	Goroutines int
}

func (n *node) measure(none) (footprint, error) {
	goroutines := runtime.NumGoroutine()
	for range 100 {
		time.Sleep(tick / 2)
		goroutines = min(goroutines, runtime.NumGoroutine())
	}
	runtime.GC()
	usage, err := process.CurrentUsage()
	return footprint{usage.Heap, n.cache.Stats().UsedBytes, goroutines}, err
}
