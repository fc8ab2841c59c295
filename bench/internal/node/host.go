// Package node hosts one node of a system in a child process, and runs workloads on it.
package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/load"
	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// A Host runs a node. Its methods follow the rules of net/rpc, and Open must be called first. They are not safe for
// concurrent use, except for those of the probe writes.
type Host struct {
	node       system.Node
	dir        string
	cpuProfile *os.File // nil unless a CPU profile is running

	probesStopped       atomic.Bool
	lastAckedWriteStart atomic.Int64 // in Unix nanoseconds
}

// OpenArgs describes a node.
type OpenArgs struct {
	System     string
	NodeConfig system.NodeConfig
	HoldsHeap  bool // see [process.HoldServiceHeap]
}

// readyTimeout is how long a cluster may take to become ready.
const readyTimeout = 30 * time.Second

// Open opens the node, and waits until it is ready.
func (h *Host) Open(args OpenArgs, _ *struct{}) error {
	s, ok := system.Find(args.System)
	if !ok {
		return fmt.Errorf("unknown system %q", args.System)
	}
	if args.HoldsHeap {
		process.HoldServiceHeap()
	}
	h.dir = args.NodeConfig.Dir
	if err := os.MkdirAll(h.dir, 0o700); err != nil {
		return err
	}
	n, err := s.Open(args.NodeConfig)
	if err != nil {
		return err
	}
	h.node = n
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	return n.Ready(ctx)
}

// Close closes the node, if it is open, and removes its directory.
func (h *Host) Close() (err error) {
	if h.node != nil {
		err = h.node.Close()
	}
	return errors.Join(err, os.RemoveAll(h.dir))
}

// IsLeader reports whether the node is the leader.
func (h *Host) IsLeader(_ struct{}, isLeader *bool) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	*isLeader, err = h.node.IsLeader(ctx)
	return err
}

// Load runs a workload.
func (h *Host) Load(spec load.Spec, r *load.Result) (err error) {
	*r, err = load.Run(context.Background(), h.node, spec)
	return err
}

// Fill writes the first n keys.
func (h *Host) Fill(n uint64, _ *struct{}) error { return load.Fill(context.Background(), h.node, n) }

// Usage reports the combined usage of this process and the node's subprocesses.
func (h *Host) Usage(forceGC bool, u *process.Usage) error {
	if forceGC {
		runtime.GC()         // finalizers and sync.Pool delay freeing by a cycle
		debug.FreeOSMemory() // garbage must not count as resident
	}
	own, err := process.CurrentUsage()
	if err != nil {
		return err
	}
	external, err := h.node.ExternalUsage(context.Background())
	*u = own.Add(external)
	return err
}

// ProfileArgs holds the paths of the profiles to write.
type ProfileArgs struct{ CPUProfilePath, HeapProfilePath string }

// Profile starts a CPU profile if args names one. Otherwise it stops that profile, and writes a heap profile if
// args names one.
func (h *Host) Profile(args ProfileArgs, _ *struct{}) (err error) {
	if args.CPUProfilePath != "" {
		h.cpuProfile, err = os.Create(args.CPUProfilePath)
		if err != nil {
			return err
		}
		return pprof.StartCPUProfile(h.cpuProfile)
	}
	if h.cpuProfile != nil {
		pprof.StopCPUProfile()
		err = h.cpuProfile.Close()
		h.cpuProfile = nil
	}
	if args.HeapProfilePath != "" {
		err = errors.Join(err, writeHeapProfile(args.HeapProfilePath))
	}
	return err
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
