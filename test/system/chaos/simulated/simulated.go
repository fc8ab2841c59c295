// Package simulated runs a cluster in this process, with an in-memory network and fake time. A simulated
// minute takes milliseconds.
package simulated

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
	"github.com/inelpandzic/imdgo/test/system/chaos/faults"
)

// Config describes a cluster.
type Config struct {
	Nodes     int
	Budget    int64               // per node, in bytes
	Latency   time.Duration       // one-way network latency
	Bandwidth int                 // per node and direction, in bytes per second; 0 is unlimited
	Sync      time.Duration       // how long a disk takes to store entries
	Jumps     bool                // clocks may jump
	Dir       string              // the parent of the data directories; if empty, the nodes have none
	DataLoss  bool                // the workload tolerates the loss of all entries
	Release   func() call.Release // returns the release of the next process
	Log       slog.Handler
}

// Cluster is a cluster in this process. Create and use it in a synctest bubble.
type Cluster struct {
	faults.Unsupported
	cfg       Config
	names     []string
	network   *imdgotest.Net
	clock     *imdgotest.Clock
	failpoint atomic.Pointer[faults.Failpoint]
	closing   sync.WaitGroup // killed processes that are still closing

	mu          sync.Mutex // guards the fields below
	release     int        // of the next process
	running     map[string]*process
	started     map[string]int       // the number of processes started, by node
	clocks      map[any]string       // node names by clock, because a failpoint identifies its node by the clock
	haltedUntil map[string]time.Time // until when a read is blocked on each node
}

// process is one run of a node, from its start to its exit.
type process struct {
	number int // starts at 1, and grows with each restart of the node
	cache  *imdgo.Cache
	caller *call.Caller
}

// Start starts a cluster.
func Start(cfg Config) *Cluster {
	c := &Cluster{
		cfg:         cfg,
		network:     imdgotest.NewNet(),
		clock:       imdgotest.NewClock(),
		running:     map[string]*process{},
		started:     map[string]int{},
		clocks:      map[any]string{},
		haltedUntil: map[string]time.Time{},
	}
	failpoint.SetHook(c.onFailpoint)
	for i := range cfg.Nodes {
		c.names = append(c.names, fmt.Sprintf("n%d", i+1))
	}
	for i, a := range c.names {
		for _, b := range c.names[:i] {
			c.Delay(a, b, 0)
		}
	}
	for _, n := range c.names {
		c.Start(n)
	}
	return c
}

// Close stops all nodes and closes the network.
func (c *Cluster) Close() error {
	var errs []error
	for _, n := range c.names {
		errs = append(errs, c.Stop(n))
	}
	c.closing.Wait()
	return errors.Join(append(errs, c.network.Close())...)
}

func address(name string) string { return net.JoinHostPort(name, "6701") }

// Start implements [faults.Cluster].
func (c *Cluster) Start(node string) {
	var members []string
	for _, n := range c.names {
		members = append(members, address(n))
	}
	clock := c.clock.Node(node)
	opts := []imdgo.Option{imdgo.WithMembers(members...), imdgo.WithBindAddr(address(node)), imdgo.WithClock(clock),
		imdgo.WithMemoryBytes(c.cfg.Budget), imdgo.WithDeadMemberTimeout(faults.DeadTimeout),
		imdgo.WithLogger(slog.New(c.cfg.Log).With("node", node))}
	if c.cfg.Dir != "" {
		c.closing.Wait() // a killed process still locks its data directory
		opts = append(opts, imdgo.WithDataDir(filepath.Join(c.cfg.Dir, node)))
	}
	c.network.Revive(node)
	c.network.LimitBandwidth(node, c.cfg.Bandwidth, c.cfg.Bandwidth)
	opts = append(opts, imdgo.WithNetwork(c.network.Node(node)))
	cache, err := c.newCache(opts)
	if err != nil {
		panic(fmt.Sprintf("starting %s: %v", node, err)) // the crash is reported as a violation
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.started[node]++
	c.clocks[clock] = node
	caller := call.NewCaller(cache)
	caller.Release = c.cfg.Release()
	caller.ClientOptions = opts
	c.running[node] = &process{number: c.started[node], cache: cache, caller: caller}
}

// newCache starts a cache of the current release. All processes share one executable.
func (c *Cluster) newCache(opts []imdgo.Option) (*imdgo.Cache, error) {
	c.mu.Lock()
	err := os.Setenv("IMDGO_RELEASE", fmt.Sprint(c.release))
	c.mu.Unlock()
	if err != nil {
		return nil, err
	}
	return imdgo.New(opts...)
}

// SetRelease implements [faults.Cluster].
func (c *Cluster) SetRelease(number int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.release = number
}

// Address implements [faults.Cluster].
func (c *Cluster) Address(node string) string { return address(node) }

// take removes a node from the running set and returns its process, or nil.
func (c *Cluster) take(node string) *process {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.running[node]
	delete(c.running, node)
	return p
}

// Kill implements [faults.Cluster].
func (c *Cluster) Kill(node string) {
	if p := c.take(node); p != nil {
		c.network.Kill(node)
		manage.Of(p.cache).DiscardInvalidations()    // otherwise a sole voter could still commit them, and check out
		c.closing.Go(func() { _ = p.cache.Close() }) // without a network, this is not graceful
	}
}

// Stop implements [faults.Cluster].
func (c *Cluster) Stop(node string) error {
	p := c.take(node)
	if p == nil {
		return faults.ErrNotRunning
	}
	return p.cache.Close()
}

// Leave implements [faults.Cluster].
func (c *Cluster) Leave(node string) error {
	p := c.take(node)
	if p == nil {
		return faults.ErrNotRunning
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	return p.cache.Leave(ctx)
}

// Names implements [workload.Cluster].
func (c *Cluster) Names() []string { return slices.Clone(c.names) }

// Can implements [faults.Cluster].
func (c *Cluster) Can(caps faults.Capability) bool {
	supported := faults.Network | faults.Clocks | faults.Deploys
	if c.cfg.Dir != "" {
		supported |= faults.Durable
	}
	if c.cfg.Bandwidth > 0 {
		supported |= faults.LimitedLinks
	}
	if c.cfg.Jumps {
		supported |= faults.Jumps
	}
	if c.cfg.DataLoss {
		supported |= faults.DataLoss
	}
	return caps&^supported == 0
}

// Do implements [workload.Cluster].
func (c *Cluster) Do(node string, req *call.Call) (call.Result, bool) {
	c.mu.Lock()
	p := c.running[node]
	c.mu.Unlock()
	if p == nil {
		return call.Result{}, false
	}
	start := time.Now()
	result := p.caller.Do(req)
	c.mu.Lock()
	defer c.mu.Unlock()
	result.Process = p.number
	result.Stopped = c.running[node] != p
	result.Halted = c.haltedUntil[node].After(start)
	return result, true
}

// CutOneWay implements [faults.Cluster].
func (c *Cluster) CutOneWay(from, to string) { c.network.CutOneWay(from, to) }

// Heal implements [faults.Cluster].
func (c *Cluster) Heal() { c.network.Heal() }

// Delay implements [faults.Cluster].
func (c *Cluster) Delay(a, b string, d time.Duration) { c.network.Delay(a, b, c.cfg.Latency+d) }

// Bandwidth implements [faults.Cluster].
func (c *Cluster) Bandwidth() int { return c.cfg.Bandwidth }

// Reset implements [faults.Cluster].
func (c *Cluster) Reset(a, b string) { c.network.Reset(a, b) }

// Skew implements [faults.Cluster].
func (c *Cluster) Skew(node string, d time.Duration) { c.clock.Skew(node, d) }

// Drift implements [faults.Cluster].
func (c *Cluster) Drift(node string, rate float64) { c.clock.Drift(node, rate) }

// Jump implements [faults.Cluster].
func (c *Cluster) Jump(node string, d time.Duration) { c.clock.Jump(node, d) }

// SetFailpoint implements [faults.Cluster].
func (c *Cluster) SetFailpoint(fp faults.Failpoint) { c.failpoint.Store(&fp) }

// lockedPoints lists the failpoints at which a goroutine holds a mutex. Fake time does not advance while
// another goroutine waits for that mutex, so halting there would deadlock.
var lockedPoints = []string{"entry applied", "snapshot started"}

// noteHalt records that a node is halted until the given time, if the failpoint is one that blocks a
// client's read. See call.Result.Halted.
func (c *Cluster) noteHalt(node, point string, until time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if strings.HasPrefix(point, "read ") && until.After(c.haltedUntil[node]) {
		c.haltedUntil[node] = until
	}
}

// onFailpoint is the failpoint hook.
func (c *Cluster) onFailpoint(point string, clock any) (again bool) {
	if point == "entries stored" && c.cfg.Dir != "" {
		time.Sleep(c.cfg.Sync)
	}
	fp := c.failpoint.Load()
	if fp == nil || fp.Point != point {
		return false
	}
	if fp.Action == faults.Halt && slices.Contains(lockedPoints, point) {
		return false
	}
	c.mu.Lock()
	node := c.clocks[clock]
	c.mu.Unlock()
	if node == "" || (fp.Node != "" && fp.Node != node) {
		return false
	}
	if !fp.Always && !c.failpoint.CompareAndSwap(fp, nil) {
		return false
	}
	select {
	case fp.Hit <- node:
	default:
	}
	switch fp.Action {
	case faults.Halt:
		c.noteHalt(node, point, time.Now().Add(fp.Duration))
		time.Sleep(fp.Duration)
	case faults.Die:
		c.Kill(node)
	case faults.Repeat:
		time.Sleep(fp.Duration)
		return true
	}
	return false
}
