package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/load"
	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// A Host runs nodes in a child process, keyed by their index in the cluster.
type Host struct {
	mu         sync.Mutex // guards the fields below
	nodes      map[int]system.Node
	dirs       []string // node directories, which Close removes
	cpuProfile *os.File // nil unless a CPU profile is running

	stopProbes          chan struct{} // closed to stop the probe writes of all nodes
	lastAckedWriteStart atomic.Int64  // start of the latest acknowledged probe write, in Unix nanoseconds
}

// NewHost returns a Host without nodes.
func NewHost() *Host {
	return &Host{nodes: make(map[int]system.Node), stopProbes: make(chan struct{})}
}

// Handlers returns the request handlers.
func (h *Host) Handlers() map[string]process.Handler {
	return map[string]process.Handler{
		OpOpen:            process.HandlerFor(h.open),
		OpReady:           process.HandlerFor(h.ready),
		OpIsLeader:        process.HandlerFor(h.isLeader),
		OpLoad:            process.HandlerFor(h.load),
		OpFill:            process.HandlerFor(h.fill),
		OpUsage:           process.HandlerFor(h.usage),
		OpProbeWrites:     process.HandlerFor(h.probeWrites),
		OpStopProbeWrites: process.HandlerFor(h.stopProbeWrites),
		OpLastAckedWrite:  process.HandlerFor(h.lastAckedWrite),
		OpProfile:         process.HandlerFor(h.controlProfiling),
		OpServe:           process.HandlerFor(h.serve),
	}
}

// Close closes all nodes and removes their directories.
func (h *Host) Close() error {
	var all errgroup.Group
	for _, n := range h.allNodes() {
		all.Go(n.Close)
	}
	err := all.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, dir := range h.dirs {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return err
}

func (h *Host) allNodes() (nodes []system.Node) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, n := range h.nodes {
		nodes = append(nodes, n)
	}
	return nodes
}

func (h *Host) node(index int) (system.Node, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n, ok := h.nodes[index]; ok {
		return n, nil
	}
	return nil, fmt.Errorf("node %d is not hosted by this process", index)
}

func (h *Host) open(args OpenArgs) (none process.None, err error) {
	s, ok := system.Find(args.System)
	if !ok {
		return none, fmt.Errorf("unknown system %q", args.System)
	}
	if err := os.MkdirAll(args.NodeConfig.Dir, 0o700); err != nil {
		return none, err
	}
	n, err := s.Open(args.NodeConfig)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dirs = append(h.dirs, args.NodeConfig.Dir)
	if err != nil {
		return none, err
	}
	h.nodes[args.NodeConfig.Index] = n
	return none, nil
}

// readyTimeout is how long a cluster may take to become ready.
const readyTimeout = 30 * time.Second

func (h *Host) ready(index int) (none process.None, err error) {
	n, err := h.node(index)
	if err != nil {
		return none, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	return none, n.Ready(ctx)
}

func (h *Host) isLeader(index int) (bool, error) {
	n, err := h.node(index)
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return n.IsLeader(ctx)
}

func (h *Host) load(args LoadArgs) (r load.Result, err error) {
	n, err := h.node(args.Node)
	if err != nil {
		return r, err
	}
	return load.Run(context.Background(), n, args.Spec)
}

func (h *Host) fill(args FillArgs) (none process.None, err error) {
	n, err := h.node(args.Node)
	if err != nil {
		return none, err
	}
	return none, load.Fill(context.Background(), n, args.From, args.To)
}

// usage returns the combined usage of this process and its nodes' subprocesses.
func (h *Host) usage(forceGC bool) (u process.Usage, err error) {
	if forceGC {
		runtime.GC()         // finalizers and sync.Pool delay freeing by a cycle
		debug.FreeOSMemory() // garbage must not count as resident
	}
	u, err = process.CurrentUsage()
	if err != nil {
		return u, err
	}
	for _, n := range h.allNodes() {
		external, err := n.ExternalUsage(context.Background())
		if err != nil {
			return u, err
		}
		u = u.Add(external)
	}
	return u, nil
}

// controlProfiling starts a CPU profile if args names one. Otherwise it stops that profile, and writes a heap
// profile if args names one.
func (h *Host) controlProfiling(args ProfileArgs) (none process.None, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if args.CPUProfilePath != "" {
		h.cpuProfile, err = os.Create(args.CPUProfilePath)
		if err != nil {
			return none, err
		}
		return none, pprof.StartCPUProfile(h.cpuProfile)
	}
	if h.cpuProfile != nil {
		pprof.StopCPUProfile()
		err = h.cpuProfile.Close()
		h.cpuProfile = nil
	}
	if args.HeapProfilePath != "" {
		err = errors.Join(err, writeHeapProfile(args.HeapProfilePath))
	}
	return none, err
}

// writeHeapProfile collects garbage, and then writes a heap profile to path.
func writeHeapProfile(path string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	runtime.GC()
	return errors.Join(pprof.WriteHeapProfile(f), f.Close())
}
