package upgrade

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/subprocess"
	"github.com/inelpandzic/imdgo/internal/testutil/testnet"
)

const (
	// waitTimeout is how long a test waits for a condition.
	waitTimeout = time.Minute
	// writeInterval is the time between background writes on one node.
	writeInterval = 150 * time.Millisecond
)

// cluster is a set of processes, with the keys whose writes they have acknowledged.
type cluster struct {
	t     *testing.T
	nodes []*node
	disk  string            // holds the data directories
	log   subprocess.Output // of all processes
	keys  atomic.Int64      // the number of attempted writes
	hosts *testnet.Network  // nil if all nodes are on the loopback interface

	mu           sync.Mutex // guards acknowledged
	acknowledged []string
}

// node is an address and a data directory, which outlive the node's processes.
type node struct {
	addr, dir string
	process   atomic.Pointer[subprocess.Process]
	serving   atomic.Pointer[subprocess.Process] // process, from when it is ready until it is told to stop
}

// forbiddenEvents matches the events that no deployment may cause.
var forbiddenEvents = regexp.MustCompile(
	`.*event=(node_failed|node_panicked|entries_lost|partition_lost|replica_lost)\b.*`)

// raftLogLines matches the Raft library's output, which would bury the events.
var raftLogLines = regexp.MustCompile(`.*logger=imdgo.raft .*\n`)

// newCluster returns a cluster whose nodes are not started yet.
func newCluster(t *testing.T, nodes int, onDisk bool) *cluster {
	c := &cluster{t: t, disk: t.TempDir()}
	addrs, err := subprocess.FreeAddrs(nodes)
	must(t, err)
	for _, addr := range addrs {
		c.nodes = append(c.nodes, &node{addr: addr})
	}
	if onDisk {
		c.addDataDirs()
	}
	t.Cleanup(func() {
		for _, n := range c.nodes {
			n.kill()
		}
		if line := forbiddenEvents.FindString(c.log.String()); line != "" {
			t.Error(line)
		}
		if t.Failed() {
			t.Log("\n" + raftLogLines.ReplaceAllString(c.log.String(), ""))
		}
	})
	return c
}

// addDataDirs gives each node a data directory, from its next start.
func (c *cluster) addDataDirs() {
	for i, n := range c.nodes {
		n.dir = filepath.Join(c.disk, fmt.Sprint(i))
	}
}

// separateHosts moves each node to a network namespace of its own, where other hosts can reach its port. That needs
// administrator privileges.
func (c *cluster) separateHosts() error {
	hosts := new(testnet.Network)
	c.t.Cleanup(func() { must(c.t, hosts.Close()) })
	host := netip.MustParseAddr("192.0.2.1")
	if err := hosts.Check(host); err != nil {
		return err
	}
	c.hosts = hosts
	for _, n := range c.nodes {
		n.addr = host.String()
		host = host.Next()
	}
	return nil
}

// start starts nodes without waiting for them.
func (c *cluster) start(r release, nodes ...*node) {
	c.t.Helper()
	program, err := r.program()
	must(c.t, err)
	var members []string
	for _, n := range c.nodes {
		members = append(members, n.addr)
	}
	for _, n := range nodes {
		fmt.Fprintf(&c.log, "--- %s starts with the release %s %s\n", n.addr, r.name, r.flags)
		cmd := exec.Command(program, r.with("-members", strings.Join(members, ","), "-dir", n.dir).flags...)
		cmd.Env = append(cmd.Environ(), "IMDGO_SECRET="+r.secret, "IMDGO_RELEASE="+r.label)
		cmd.Stderr = &c.log
		p, err := subprocess.StartWith(cmd, c.starter(n)) // the node exits when its input closes
		must(c.t, err)
		n.process.Store(p)
	}
}

// starter returns a function that starts a command on a node's host.
func (c *cluster) starter(n *node) func(*exec.Cmd) error {
	return func(cmd *exec.Cmd) error {
		if c.hosts != nil {
			return c.hosts.Start(netip.MustParseAddr(n.addr), cmd)
		}
		cmd.Args = append(cmd.Args, "-addr", n.addr) // on one host, a node cannot find itself among the members
		return cmd.Start()
	}
}

// failsToStart reports whether a release exits with an error that contains text. It leaves the node stopped.
func (c *cluster) failsToStart(r release, n *node, text string) bool {
	c.t.Helper()
	offset := len(c.log.String())
	c.start(r, n)
	err := n.call("Close", true)
	n.kill()
	return err != nil && strings.Contains(c.log.String()[offset:], text)
}

// run starts nodes and waits until they are ready.
func (c *cluster) run(r release, nodes ...*node) {
	c.t.Helper()
	c.start(r, nodes...)
	for _, n := range nodes {
		must(c.t, n.call("Ready", waitTimeout))
		n.serving.Store(n.process.Load())
	}
}

// stop closes a node's cache, and ends its process.
func (c *cluster) stop(n *node) {
	c.t.Helper()
	n.serving.Store(nil)
	must(c.t, n.call("Close", true))
	n.kill()
}

// replace restarts nodes with another release, one at a time.
func (c *cluster) replace(r release, nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		c.stop(n)
		c.run(r, n)
	}
}

func (n *node) call(method string, argument any) error {
	if err := n.process.Load().Call(context.Background(), method, argument, nil); err != nil {
		return fmt.Errorf("%s on %s: %w", method, n.addr, err)
	}
	return nil
}

func (n *node) kill() {
	n.serving.Store(nil)
	if p := n.process.Load(); p != nil {
		p.Kill()
	}
}

// is is like errors.Is for errors from net/rpc, which transmits only their text.
func is(err, target error) bool { return err != nil && strings.Contains(err.Error(), target.Error()) }

// write writes a new key.
func (c *cluster) write(n *node) error {
	key := fmt.Sprint("k", c.keys.Add(1))
	if err := n.call("Set", key); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acknowledged = append(c.acknowledged, key)
	return nil
}

func (c *cluster) fill(n *node, keys int) {
	c.t.Helper()
	for range keys {
		must(c.t, c.write(n))
	}
}

func (c *cluster) written() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.acknowledged)
}

// load writes on all nodes until the test finishes or calls stop. Only a node that restarts may fail a write. load also
// calls the newer release's Trial, so that such calls overlap every change of the protocol version.
func (c *cluster) load() (stop func()) {
	var writers sync.WaitGroup
	ctx, cancel := context.WithCancel(c.t.Context())
	stop = func() {
		cancel()
		writers.Wait()
	}
	c.t.Cleanup(stop)
	for _, n := range c.nodes {
		writers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				process := n.serving.Load()
				err := c.write(n)
				isRestarting := process == nil || n.serving.Load() != process
				// Excuse: a write may fail while its own node is being stopped, or is not ready yet. A service waits
				// for WaitReady; see docs/operating.md#rolling-restart.
				if err != nil && !isRestarting {
					c.t.Error(err)
				}
				if i%4 == 0 {
					_ = n.call("Trial", true) // expectRejection and awaitUpgrade check its results
				}
				time.Sleep(writeInterval)
			}
		})
	}
	return stop
}

// eventually waits until f returns nil.
func (c *cluster) eventually(f func() error) {
	c.t.Helper()
	for start, err := time.Now(), f(); err != nil; err = f() {
		if time.Since(start) > waitTimeout {
			c.t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// compare returns an error if two replicas have different hashes. It retries while replicas are moving.
func (c *cluster) compare(n *node) (diverged error) {
	c.t.Helper()
	c.eventually(func() error {
		// Excuse: Verify may fail for a minute while replicas are moving, unless it finds a difference.
		err := n.call("Verify", true)
		if is(err, imdgo.ErrDiverged) {
			diverged, err = err, nil
		}
		return err
	})
	return diverged
}

// check checks that all replicas are equal, and that a node finds all acknowledged writes.
func (c *cluster) check(n *node) {
	c.t.Helper()
	keys := c.written()
	must(c.t, c.compare(n)) // afterwards, every replica has applied the writes
	must(c.t, n.call("Has", keys))
}

// awaitUpgrade waits until the newer release's Trial succeeds.
func (c *cluster) awaitUpgrade(n *node) {
	c.t.Helper()
	c.eventually(func() error { return n.call("Trial", true) })
}

// expectRejection checks that the newer release's Trial is rejected immediately. It retries until the error
// names one of the old nodes.
func (c *cluster) expectRejection(n *node, old ...*node) {
	c.t.Helper()
	c.eventually(func() error {
		err := n.call("Trial", true)
		if !is(err, errs.ErrOldMember) && !is(err, imdgo.ErrUnknownOutcome) {
			c.t.Fatalf("Trial with an older member = %v, want ErrOldMember or ErrUnknownOutcome", err)
		}
		if slices.ContainsFunc(old, func(o *node) bool { return strings.Contains(err.Error(), o.addr+" runs imdgo") }) {
			return nil
		}
		return err
	})
}

// expectEvent checks that a node has logged an event.
func (c *cluster) expectEvent(name string) {
	c.t.Helper()
	if !strings.Contains(c.log.String(), "event="+name) {
		c.t.Errorf("no node logged %s", name)
	}
}

// withAndWithoutDataDirs runs a test in memory and with data directories.
func withAndWithoutDataDirs(t *testing.T, test func(t *testing.T, onDisk bool)) {
	t.Parallel()
	for name, onDisk := range map[string]bool{"in memory": false, "on disk": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, onDisk)
		})
	}
}
