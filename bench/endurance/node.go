package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// nodeEnv holds the settings of a child process, as JSON.
const nodeEnv = "IMDGO_ENDURANCE_NODE"

type settings struct {
	Addr    string
	Members []string
	Secret  string
	DataDir string // empty for none
	Budget  int64
	Rate    int       // calls per second
	Epoch   time.Time // when the keys start to drift
}

// A node is the cache of a child process, and its load. The parent calls its exported methods.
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
	next      Sample
	cpu       time.Duration // until the previous sample
	evictions uint64        // until the previous sample
}

// A Sample holds the state of a process, and what it has done since the previous sample.
type Sample struct {
	RSS, Used  int64 // resident memory without Mapped, and Stats.UsedBytes
	Mapped     int64 // resident pages of the data directory
	Disk       int64 // the size of the data directory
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
	n := &node{stopping: make(chan struct{}), next: Sample{Errors: make(map[string]int)}}
	if err := json.Unmarshal([]byte(encoded), &n.settings); err != nil {
		log.Fatal(err)
	}
	if err := n.open(); err != nil {
		log.Fatal(err)
	}
	if err := subprocess.Serve(context.Background(), n); err != nil {
		log.Fatal(err)
	}
	os.Exit(0)
}

type none = struct{}

func (n *node) open() (err error) {
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	opts := []imdgo.Option{imdgo.WithBindAddr(n.Addr), imdgo.WithMembers(n.Members...), imdgo.WithSecret(n.Secret),
		imdgo.WithMemoryBytes(n.Budget), imdgo.WithLogger(logger.With("process", n.Addr))}
	if n.DataDir != "" {
		opts = append(opts, imdgo.WithDataDir(n.DataDir))
	}
	n.cache, err = imdgo.New(opts...)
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

func (n *node) WaitReady(_ none, _ *none) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	return n.cache.WaitReady(ctx)
}

// Fill writes more than fits to both kinds of maps, the most popular keys last.
func (n *node) Fill(_ none, _ *none) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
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

func (n *node) StartLoad(none, *none) error {
	n.calls.Go(n.generate)
	return nil
}

// Close shuts down as a service should: it finishes its calls first.
func (n *node) Close(none, *none) error {
	close(n.stopping)
	n.calls.Wait()
	return n.cache.Close()
}

// Record writes entry i of the ledgers.
func (n *node) Record(i int, _ *none) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	return errors.Join(n.ledger.Set(ctx, i, i), n.partitionedLedger.Set(ctx, i, i))
}

// Audit checks that this node reads the first count entries of the ledgers.
func (n *node) Audit(count int, _ *none) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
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

func (n *node) Verify(_ none, _ *none) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	_, err := n.cache.Cluster().Verify(ctx)
	return err
}

func (n *node) Sample(_ none, s *Sample) error {
	stats := n.cache.Stats()
	cpu, cpuErr := process.CPU()
	mapped, rest, residentErr := residentSizes(n.DataDir)
	disk, diskErr := dirSize(n.DataDir)
	n.mu.Lock()
	defer n.mu.Unlock()
	*s = n.next
	s.RSS = rest
	s.Mapped = mapped
	s.Used = stats.UsedBytes
	s.Disk = disk
	s.CPU = cpu - n.cpu
	s.Evictions = stats.Evictions - n.evictions
	s.IsLeader = stats.Leader == stats.NodeID
	s.Goroutines = runtime.NumGoroutine()
	n.next = Sample{Errors: make(map[string]int)}
	n.cpu = cpu
	n.evictions = stats.Evictions
	return errors.Join(cpuErr, residentErr, diskErr)
}

// dirSize returns the size of the files below dir, or 0 if there is no such directory.
func dirSize(dir string) (size int64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) { // a snapshot was just renamed or removed
			return nil
		}
		if err != nil {
			return err
		}
		size += info.Size()
		return nil
	})
	return size, err
}

// residentSizes returns the resident bytes of this process in two parts: the files below dir that it has mapped, as
// bbolt does its log, and the rest. The files are page cache, which the kernel reclaims when memory is short. Both
// parts come from one listing, because a log can be unmapped at any time.
func residentSizes(dir string) (mapped, rest int64, err error) {
	text, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		return 0, 0, err
	}
	return parseSmaps(string(text), dir)
}

// smapsEntry matches a mapping's start address, the rest of its first line, and its resident size.
var smapsEntry = regexp.MustCompile(`(?m)^([0-9a-f]+)-(.*)\n(?s:.*?)^Rss: *(\d+) kB$`)

// parseSmaps implements residentSizes. If a mapping grows while the file is read, as the heap does, the kernel lists it
// again, so only its last entry counts.
func parseSmaps(text, dir string) (mapped, rest int64, err error) {
	byStart := make(map[string][]string)
	for _, entry := range smapsEntry.FindAllStringSubmatch(text, -1) {
		byStart[entry[1]] = entry
	}
	for _, entry := range byStart {
		kibibytes, err := strconv.ParseInt(entry[3], 10, 64)
		if err != nil {
			return 0, 0, fmt.Errorf("parsing smaps: %w", err)
		}
		if dir != "" && strings.Contains(entry[2], dir+"/") {
			mapped += kibibytes << 10
		} else {
			rest += kibibytes << 10
		}
	}
	return mapped, rest, nil
}

// A Footprint is what a process retains, without garbage and calls in flight.
type Footprint struct {
	Heap, Used int64 // the live heap, and Stats.UsedBytes
	Goroutines int
}

func (n *node) Measure(_ none, f *Footprint) error {
	goroutines := runtime.NumGoroutine()
	for range 100 {
		time.Sleep(tick / 2)
		goroutines = min(goroutines, runtime.NumGoroutine())
	}
	*f = Footprint{liveHeap(), n.cache.Stats().UsedBytes, goroutines}
	return nil
}

// liveHeap returns the bytes that are reachable at the start of a collection. Whatever the load allocates during a
// collection survives it, and with data directories, that garbage can exceed a tenth of the heap.
func liveHeap() int64 {
	var before, after runtime.MemStats
	runtime.GC() // so that the next one does not wait for a collection in progress
	runtime.ReadMemStats(&before)
	runtime.GC()
	runtime.ReadMemStats(&after)
	allocated := after.TotalAlloc - before.TotalAlloc
	return int64(after.HeapAlloc) - int64(allocated)
}
