package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"math/rand/v2"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

const (
	childEnv    = "IMDGO_SCALE_CHILD"   // set in the environment of an instance
	invalidator = 0                     // the instance that calls InvalidateTags
	pause       = 10 * time.Millisecond // between repeated calls
)

// serveIfChild returns only in the parent.
func serveIfChild() {
	if os.Getenv(childEnv) == "" {
		return
	}
	if err := subprocess.Serve(context.Background(), new(Instance)); err != nil {
		log.Fatal(err)
	}
	os.Exit(0)
}

type none = struct{}

// A row is a cached value. Those with an even ID get invalidated.
type row struct {
	ID   int
	Name string
}

var name = strings.Repeat("x", 40)

func key(id int) string { return "product/" + strconv.Itoa(10_000_000+id) }
func tag(id int) string { return "tenant/" + strconv.Itoa(id%2) }

// Config describes an instance.
type Config struct {
	Entries     int
	Partitioned bool
	Members     []string
	Index       int // of this instance in Members
}

// timeout bounds a wait: a minute, and two more per million entries.
func (c Config) timeout() time.Duration {
	return time.Minute + time.Duration(c.Entries)*(2*time.Minute/1e6)
}

// An Instance is the cache in a child process. Its methods follow the rules of net/rpc, and Start comes first.
type Instance struct {
	config       Config
	cache        *imdgo.Cache
	large, small rowMap

	probes  errgroup.Group
	probing atomic.Bool
	longest Longest // owned by the probes while they run
}

// Start joins the cluster, and waits until the instance is ready.
func (in *Instance) Start(config Config, _ *none) (err error) {
	in.config = config
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	in.cache, err = imdgo.New(imdgo.WithMembers(config.Members...), imdgo.WithBindAddr(config.Members[config.Index]),
		imdgo.WithSecret(strings.Repeat("0123456789abcdef", 4)), imdgo.WithLogger(logger),
		imdgo.WithMemoryBytes(max(64<<20, int64(config.Entries)<<10)))
	if err != nil {
		return err
	}
	ttl := imdgo.TTL(time.Hour)
	tags := imdgo.TagsFunc(func(_ string, r row) []string { return []string{tag(r.ID)} })
	in.large, err = openMap(in.cache, "large", config.Partitioned, ttl, tags)
	if err != nil {
		return err
	}
	in.small, err = openMap(in.cache, "small", config.Partitioned, ttl)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), config.timeout())
	defer cancel()
	if err := in.cache.WaitReady(ctx); err != nil {
		return err
	}
	return in.set(ctx) // the first write creates the partitions, which are not a cost of the entries
}

// Close closes the cache.
func (in *Instance) Close(none, *none) error { return in.cache.Close() }

// Fill writes this instance's share of the entries, and waits for those of the others.
func (in *Instance) Fill(none, *none) error {
	const batchSize = 1000
	for first := in.config.Index * batchSize; first < in.config.Entries; first += instances * batchSize {
		batch := make(map[string]row, batchSize)
		for id := first; id < min(first+batchSize, in.config.Entries); id++ {
			batch[key(id)] = row{id, name}
		}
		if err := in.large.SetMany(context.Background(), batch); err != nil {
			return err
		}
	}
	return in.waitLen(func(n int) bool { return n == in.config.Entries })
}

// Memory holds the number of stored entries, and the bytes in use.
type Memory struct{ Entries, Heap, Charged, Log int64 }

// Memory reports the instance's memory, without garbage.
func (in *Instance) Memory(_ none, m *Memory) error {
	runtime.GC()
	runtime.GC() // a sync.Pool survives one collection
	usage, err := process.CurrentUsage()
	stats := in.cache.Stats()
	*m = Memory{int64(stats.Entries), usage.Heap, stats.UsedBytes, stats.LogBytes}
	return err
}

// Invalidate invalidates the rows with an even ID.
func (in *Instance) Invalidate(none, *none) error {
	return in.cache.InvalidateTags(context.Background(), tag(0))
}

// WaitFreed waits until the invalidated entries take no memory.
func (in *Instance) WaitFreed(none, *none) error {
	return in.waitLen(func(n int) bool { return n <= in.config.Entries/2 })
}

func (in *Instance) waitLen(done func(int) bool) error {
	start := time.Now()
	for {
		n, err := in.large.Len(context.Background())
		if err != nil || done(n) {
			return err
		}
		if time.Since(start) > in.config.timeout() {
			return fmt.Errorf("still %d entries after %v", n, in.config.timeout())
		}
		time.Sleep(pause)
	}
}

// CheckInvalidated fails if it finds an old value in a sample of the invalidated keys.
func (in *Instance) CheckInvalidated(none, *none) error {
	var opts []imdgo.ReadOption
	if in.config.Partitioned && in.config.Index != invalidator {
		opts = append(opts, imdgo.Linearizable) // a weaker read may lag
	}
	for range 1000 {
		k := key(2 * rand.IntN(in.config.Entries/2))
		_, err := in.large.GetEntry(context.Background(), k, opts...)
		if err == nil {
			return fmt.Errorf("old value under %s", k)
		}
		if !errors.Is(err, imdgo.ErrNotFound) {
			return err
		}
	}
	return nil
}

// CheckEntries fails unless the map holds exactly the entries that it should.
func (in *Instance) CheckEntries(invalidated bool, _ *none) error {
	found := make([]bool, in.config.Entries)
	for item, err := range in.large.All(context.Background()) {
		if err != nil {
			return err
		}
		if item.Key != key(item.Value.ID) || item.Value.Name != name {
			return fmt.Errorf("wrong value under %s: %v", item.Key, item.Value)
		}
		found[item.Value.ID] = true
	}
	for id, got := range found {
		want := !invalidated || id%2 == 1
		switch {
		case want && !got:
			return fmt.Errorf("lost entry under %s", key(id))
		case got && !want:
			return fmt.Errorf("old value under %s", key(id))
		}
	}
	return nil
}

// Longest holds the duration of each probe's longest call.
type Longest struct{ Get, Set, Miss time.Duration }

// String returns three cells of the table.
func (l Longest) String() string {
	return format(l.Get) + " | " + format(l.Set) + " | " + format(l.Miss)
}

// StartProbes repeats each kind of call in its own goroutine, so that a stall of one hides none of another.
func (in *Instance) StartProbes(none, *none) error {
	in.longest = Longest{}
	in.probing.Store(true)
	in.probes.Go(func() error { return in.probe("Get", in.get, &in.longest.Get) })
	in.probes.Go(func() error { return in.probe("Set", in.set, &in.longest.Set) })
	in.probes.Go(func() error { return in.probe("GetOrLoad", in.miss, &in.longest.Miss) })
	return nil
}

// StopProbes waits for the pending calls, and reports the longest ones, or the first failure.
func (in *Instance) StopProbes(_ none, longest *Longest) error {
	in.probing.Store(false)
	err := in.probes.Wait()
	*longest = in.longest
	return err
}

func (in *Instance) probe(method string, call func(context.Context) error, longest *time.Duration) error {
	for {
		start := time.Now()
		err := call(context.Background()) // the cache's default timeout applies
		elapsed := time.Since(start)
		if err != nil {
			return fmt.Errorf("%s failed after %s: %w", method, format(elapsed), err)
		}
		*longest = max(*longest, elapsed)
		if !in.probing.Load() {
			return nil
		}
		time.Sleep(pause)
	}
}

// get reads a row that is never invalidated, so a miss is a failure.
func (in *Instance) get(ctx context.Context) error {
	_, err := in.large.Get(ctx, key(2*rand.IntN(in.config.Entries/2)+1))
	return err
}

func (in *Instance) set(ctx context.Context) error { return in.small.Set(ctx, "set", row{}) }

func (in *Instance) miss(ctx context.Context) error {
	load := func(context.Context, string) (row, error) { return row{}, nil }
	_, err := in.small.GetOrLoad(ctx, strconv.Itoa(rand.Int()), load)
	return err
}
