// Package processes runs a cluster of processes on this machine. If the system permits it, each process
// gets its own network stack and disk.
package processes

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/inelpandzic/imdgo/internal/subprocess"
	"github.com/inelpandzic/imdgo/internal/testutil/testnet"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
	"github.com/inelpandzic/imdgo/test/system/chaos/faults"
)

// Config describes a cluster.
type Config struct {
	Nodes    int
	Budget   int64     // per node, in bytes
	Dir      string    // parent of the data directories and disk images
	Durable  bool      // the nodes have data directories
	Disks    bool      // give each node its own disk, which requires a private mount namespace
	Port     int       // the nodes' base port, if they share the loopback interface
	DataLoss bool      // the workload tolerates the loss of all entries
	Clocks   bool      // allow clock faults; otherwise the nodes use the system clock
	Log      io.Writer // receives the logs of all nodes
}

// Cluster is a cluster of processes.
type Cluster struct {
	faults.Unsupported
	cfg       Config
	names     []string
	network   *testnet.Network // nil if all nodes share the loopback interface
	disks     map[string]*disk
	supported faults.Capability
	limits    []string // see Limits

	mu            sync.Mutex // guards the fields below
	running       map[string]*process
	started       map[string]int // the number of processes started, by node
	clocks        map[string]ClockError
	failures      []error         // errors that the harness did not cause; Close returns them
	failpointSeq  uint64          // the sequence number of the latest failpoint
	failpointDone []chan struct{} // each is closed when a process responds to the latest failpoint
}

// process is one run of a node, from its start to its exit.
type process struct {
	*subprocess.Process
	number           int           // starts at 1, and grows with each restart of the node
	exited           chan struct{} // closed when watch has judged the exit
	terminated       bool          // the harness terminated the process
	diskFull         bool          // the harness has filled its disk, which may stop the node
	lethalFailpoints int           // the number of armed failpoints that may kill the process
	// paused and resumed determine call.Result.Paused. During a pause, and shortly after it, local reads may use
	// a stale clock.
	paused    bool
	resumedAt time.Time
}

// Start starts a cluster.
func Start(cfg Config) (*Cluster, error) {
	c := &Cluster{
		cfg:       cfg,
		disks:     map[string]*disk{},
		supported: faults.Pauses | faults.RealTime,
		running:   map[string]*process{},
		started:   map[string]int{},
		clocks:    map[string]ClockError{},
	}
	if cfg.Clocks {
		c.supported |= faults.Clocks
	}
	if cfg.Durable {
		c.supported |= faults.Durable
	}
	if cfg.DataLoss {
		c.supported |= faults.DataLoss
	}
	for i := range cfg.Nodes {
		c.names = append(c.names, fmt.Sprintf("n%d", i+1))
	}
	stacks := new(testnet.Network)
	if err := stacks.Check(ip(c.names[0])); err == nil {
		c.network = stacks
		c.supported |= faults.Network | faults.Packets
	} else {
		c.limits = append(c.limits, fmt.Sprintf("all nodes share the loopback interface: %v", err))
	}
	for _, n := range c.names {
		if err := c.start(n); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, nil
}

// ip returns the address of a node in the network.
func ip(node string) netip.Addr {
	return netip.AddrFrom4([4]byte{10, 77, 0, node[1] - '0'})
}

// Address implements [faults.Cluster].
func (c *Cluster) Address(node string) string {
	if c.network == nil {
		return fmt.Sprintf("127.0.0.1:%d", c.cfg.Port+int(node[1]-'0'))
	}
	return netip.AddrPortFrom(ip(node), 6701).String()
}

// dataDir returns the data directory of a node, and creates its disk if necessary.
func (c *Cluster) dataDir(node string) (string, error) {
	switch {
	case !c.cfg.Durable:
		return "", nil
	case !c.cfg.Disks:
		return filepath.Join(c.cfg.Dir, node), nil
	}
	d := c.disks[node]
	if d == nil {
		var err error
		d, err = newDisk(c.cfg.Dir, node)
		if err != nil && len(c.disks) == 0 {
			c.limits = append(c.limits, fmt.Sprintf("all nodes share one disk: %v", err))
			c.cfg.Disks = false
			return c.dataDir(node)
		} else if err != nil {
			return "", err
		}
		c.disks[node] = d
		c.supported |= faults.Disks
	}
	return filepath.Join(d.mount, "data"), nil
}

// Start implements [faults.Cluster].
func (c *Cluster) Start(node string) {
	if err := c.start(node); err != nil {
		c.fail(fmt.Errorf("starting %s: %w", node, err))
	}
}

func (c *Cluster) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failures = append(c.failures, err)
}

func (c *Cluster) start(node string) error {
	dir, err := c.dataDir(node)
	if err != nil {
		return err
	}
	cfg := nodeConfig{Address: c.Address(node), Budget: c.cfg.Budget, Dir: dir}
	for _, n := range c.names {
		cfg.Members = append(cfg.Members, c.Address(n))
	}
	c.mu.Lock()
	if c.cfg.Clocks {
		e, ok := c.clocks[node]
		if !ok {
			e.Rate = 1
		}
		cfg.Clock = &e
	}
	c.mu.Unlock()
	encoded, err := json.Marshal(cfg)
	if err != nil {
		return err
	}
	cmd := subprocess.Command([]string{"GOMAXPROCS=2", "GOMEMLIMIT=1GiB"}, "-node", string(encoded))
	cmd.Stderr = c.cfg.Log
	launch := (*exec.Cmd).Start
	if c.network != nil {
		launch = func(cmd *exec.Cmd) error { return c.network.Start(ip(node), cmd) }
	}
	child, err := subprocess.StartWith(cmd, launch)
	if err != nil {
		return err
	}
	p := &process{Process: child, exited: make(chan struct{})}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.started[node]++
	p.number = c.started[node]
	c.running[node] = p
	go c.watch(node, p)
	return nil
}

// watch waits for a process to exit, and records a failure unless the harness caused that.
func (c *Cluster) watch(node string, p *process) {
	err := p.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	killed := p.Cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL
	if !p.terminated && (p.lethalFailpoints == 0 || !killed) {
		c.failures = append(c.failures, fmt.Errorf("process %d of %s exited unexpectedly: %w", p.number, node, err))
	}
	close(p.exited)
}

// take removes a node from the running set and returns its process, or nil.
func (c *Cluster) take(node string) *process {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.running[node]
	if p != nil {
		p.terminated = true
		delete(c.running, node)
	}
	return p
}

// Kill implements [faults.Cluster].
func (c *Cluster) Kill(node string) {
	if p := c.take(node); p != nil {
		p.kill()
	}
}

func (p *process) kill() {
	p.Kill()
	<-p.exited
}

const (
	// leaveTimeout is the timeout of Leave.
	leaveTimeout = 20 * time.Second
	// maxShutdown is how long a node may take to close or leave, including the steps that follow a timeout.
	maxShutdown = 30 * time.Second
)

// Stop implements [faults.Cluster].
func (c *Cluster) Stop(node string) error { return c.shutDown(node, "Close", true) }

// Leave implements [faults.Cluster].
func (c *Cluster) Leave(node string) error { return c.shutDown(node, "Leave", leaveTimeout) }

// shutDown calls a method of [Node] that closes its cache, and then ends the process.
func (c *Cluster) shutDown(node, method string, argument any) error {
	p := c.take(node)
	if p == nil {
		return faults.ErrNotRunning
	}
	defer p.kill()
	select {
	case r := <-p.Go(method, argument, new(bool)).Done:
		return r.Error
	// Excuse: a real node gets 30 s to close or leave. Harness: the documented steps of Close alone may take 25 s.
	case <-time.After(maxShutdown):
		return fmt.Errorf("%s did not return", method)
	}
}

// Close kills all processes. It returns the failures that the harness did not cause.
func (c *Cluster) Close() error {
	for _, n := range c.names {
		c.Kill(n)
	}
	var errs []error
	for _, d := range c.disks {
		errs = append(errs, runTool("umount", d.mount))
	}
	if c.network != nil {
		errs = append(errs, c.network.Close())
	}
	return errors.Join(append(c.failures, errs...)...)
}

// Limits describes the faults that the system does not permit, and why.
func (c *Cluster) Limits() []string { return c.limits }

// Names implements [workload.Cluster].
func (c *Cluster) Names() []string { return slices.Clone(c.names) }

// Can implements [faults.Cluster].
func (c *Cluster) Can(caps faults.Capability) bool { return caps&^c.supported == 0 }

const (
	// maxResponseDelay is how long after its timeout a call may return.
	maxResponseDelay = 200 * time.Millisecond
	// maxClockLag is how long a process may use a stale clock after a pause.
	maxClockLag = 100 * time.Millisecond
)

// Do implements [workload.Cluster].
func (c *Cluster) Do(node string, req *call.Call) (a call.Result, running bool) {
	c.mu.Lock()
	p := c.running[node]
	c.mu.Unlock()
	if p == nil {
		return a, false
	}
	start := time.Now()
	result := new(call.Result) // may be written after this method returns
	select {
	case r := <-p.Go("Do", req, result).Done:
		a = *result
		if r.Error != nil {
			a = call.Result{Outcome: call.Unknown, Error: r.Error.Error()}
		}
	case <-time.After(req.Timeout + maxResponseDelay): // the node is paused
		a = call.Result{Outcome: call.Unknown, Error: "no response"}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	a.Process = p.number
	a.Stopped = p.terminated || p.diskFull
	a.Paused = p.paused || p.resumedAt.Add(maxClockLag).After(start)
	return a, true
}
