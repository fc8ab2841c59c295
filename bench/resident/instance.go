package main

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/internal/config/memlimit"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// childEnv is set in the environment of an instance.
const childEnv = "IMDGO_RESIDENT_CHILD"

const (
	valueBytes   = 1000
	garbageBytes = 512 << 10 // per request: 100 MiB per second and instance
	chunkBytes   = 16 << 10  // the size of each allocation of garbage

	// In a burst, each instance writes this many large values at once.
	burstValues     = 64
	burstValueBytes = 500_000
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

// An Instance is the service in a child process. Its methods follow the rules of net/rpc, and Start comes first.
type Instance struct {
	index   int
	heap    *object // the service's own live heap
	garbage atomic.Pointer[[chunkBytes]byte]
	cache   *imdgo.Cache // nil if the scenario has none
	entries *imdgo.Map[string, []byte]
}

// An object takes 256 bytes, and has a pointer, so that the collector must scan it.
type object struct {
	next *object
	_    [248]byte
}

// StartArgs describes an instance.
type StartArgs struct {
	Scenario scenario
	Members  []string
	Index    int // of this instance in Members
}

// Start allocates the service's heap, fills its share of the cache, and reports the address of its HTTP server.
func (in *Instance) Start(args StartArgs, addr *string) error {
	s := args.Scenario
	memlimit.System.Cgroup = func() (int64, error) { return s.Container, nil }
	in.index = args.Index
	in.heap = new(object)
	for range s.Heap / 256 {
		in.heap = &object{next: in.heap}
	}
	if s.Percent > 0 {
		if err := in.startCache(args); err != nil {
			return err
		}
		if err := in.fill(s.keys()); err != nil {
			return err
		}
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	go func() { _ = http.Serve(listener, http.HandlerFunc(in.serve)) }() // if Serve fails, so do the clients
	*addr = listener.Addr().String()
	return nil
}

func (in *Instance) startCache(args StartArgs) (err error) {
	errorsOnly := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	in.cache, err = imdgo.New(imdgo.WithMembers(args.Members...), imdgo.WithBindAddr(args.Members[args.Index]),
		imdgo.WithSecret(strings.Repeat("0123456789abcdef", 4)), imdgo.WithLogger(errorsOnly),
		imdgo.WithMemoryPercent(args.Scenario.Percent))
	if err != nil {
		return err
	}
	in.entries, err = imdgo.OpenMap[string, []byte](in.cache, "entries", imdgo.TTL(time.Hour))
	if err != nil {
		return err
	}
	return in.cache.WaitReady(context.Background())
}

// fill writes this instance's share of the keys.
func (in *Instance) fill(keys uint64) error {
	const batchSize = 100
	value := make([]byte, valueBytes)
	for first := uint64(in.index) * batchSize; first < keys; first += instances * batchSize {
		batch := make(map[string][]byte, batchSize)
		for i := range uint64(batchSize) {
			batch[fmt.Sprint("/", first+i)] = value
		}
		if err := in.entries.SetMany(context.Background(), batch); err != nil {
			return err
		}
	}
	return nil
}

// serve allocates garbage, and responds with an entry, which a PUT writes first.
func (in *Instance) serve(w http.ResponseWriter, r *http.Request) {
	for range garbageBytes / chunkBytes {
		chunk := new([chunkBytes]byte)
		for i := 0; i < chunkBytes; i += os.Getpagesize() {
			chunk[i] = 1 // an untouched page would not be resident
		}
		in.garbage.Store(chunk)
	}
	if in.cache == nil {
		return
	}
	key := r.URL.Path
	if r.Method == http.MethodPut {
		if err := in.entries.Set(r.Context(), key, make([]byte, valueBytes)); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	value, _ := in.entries.Get(key) // a full cache lacks some keys
	_, _ = w.Write(value)           // the client counts a truncated response as a failure
}

// Burst writes large values concurrently.
func (in *Instance) Burst(struct{}, *struct{}) error {
	value := make([]byte, burstValueBytes)
	var group errgroup.Group
	for i := range burstValues {
		group.Go(func() error { return in.entries.Set(context.Background(), fmt.Sprint(in.index, "/", i), value) })
	}
	return group.Wait()
}

// Usage describes an instance since its start.
type Usage struct {
	Peak      int64         // resident bytes
	Collector time.Duration // CPU time
	Entries   int
}

// Usage reports the instance's usage.
func (in *Instance) Usage(_ struct{}, u *Usage) error {
	current, err := process.CurrentUsage()
	if err != nil {
		return err
	}
	u.Collector = current.Collector
	if in.cache != nil {
		u.Entries = in.entries.Len()
	}
	u.Peak, err = peakResidentBytes()
	return err
}

// peakResidentBytes reads the high-water mark of this process. That of getrusage would include the parent's.
func peakResidentBytes() (int64, error) {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0, err
	}
	_, field, _ := strings.Cut(string(status), "VmHWM:")
	var kib int64
	if _, err := fmt.Sscan(field, &kib); err != nil {
		return 0, fmt.Errorf("reading VmHWM: %w", err)
	}
	return kib << 10, nil
}
