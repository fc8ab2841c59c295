package process

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/subprocess"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// waitTimeout bounds each wait for a cluster. It is generous because these tests share two CPUs with
// others.
const waitTimeout = 60 * time.Second

// callers is the number of goroutines that write on each node.
const callers = 4

func TestMain(m *testing.M) {
	if os.Getenv(nodeEnv) == "" {
		os.Exit(m.Run())
	}
	if err := subprocess.Serve(context.Background(), new(Node)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// cluster is a cluster of child processes.
type cluster struct {
	t           *testing.T
	settings    Settings // shared by all nodes
	disk        bool
	dir         string
	members     []*process
	useCounters bool         // startLoad also increments counters in a partitioned map
	increments  atomic.Int64 // acknowledged increments
}

// process is one node. It keeps its address and data directory across restarts.
type process struct {
	cluster *cluster
	addr    string
	name    string              // optional alias of addr
	secret  string              // the value of IMDGO_SECRET
	program string              // the path of its executable, if that is not the test's
	child   *subprocess.Process // the latest; nil until the first start
	log     subprocess.Output
}

// forEachVariant runs test with and without TLS, and with and without data directories.
func forEachVariant(t *testing.T, test func(*cluster)) {
	for _, secure := range []bool{false, true} {
		for _, disk := range []bool{false, true} {
			name := map[bool]string{false: "plain", true: "TLS"}[secure] +
				map[bool]string{false: ", in memory", true: ", on disk"}[disk]
			t.Run(name, func(t *testing.T) {
				if !secure || !disk { // the standard tier runs the variant that exercises the most code
					testtier.Long(t)
				}
				c := &cluster{t: t, disk: disk, dir: t.TempDir()}
				if secure {
					testca.New("test").WriteFiles(c.dir, "127.0.0.1")
					c.settings.TLS = c.dir
				}
				t.Cleanup(c.stop)
				test(c)
			})
		}
	}
}

// stop kills all processes and prints their logs if the test has failed.
func (c *cluster) stop() {
	for _, p := range c.members {
		if p.child != nil {
			p.kill()
		}
		if c.t.Failed() {
			c.t.Logf("the log of %s:\n%s", p.addr, p.log.String())
		}
	}
}

// add adds n nodes without starting them. The nodes of the first call are the seeds.
func (c *cluster) add(n int) (added []*process) {
	c.t.Helper()
	addrs, err := subprocess.FreeAddrs(n)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, addr := range addrs {
		added = append(added, &process{cluster: c, addr: addr})
	}
	c.members = append(c.members, added...)
	if len(c.settings.Members) == 0 {
		c.settings.Members = addrs
	}
	return added
}

// start starts the nodes and waits until all are ready.
func (c *cluster) start(nodes ...*process) {
	c.t.Helper()
	for _, p := range nodes {
		p.start()
	}
	c.waitReady(nodes...)
}

func (c *cluster) waitReady(nodes ...*process) {
	c.t.Helper()
	var waiting sync.WaitGroup
	for _, p := range nodes {
		waiting.Go(func() { p.call("WaitReady", waitTimeout, nil) })
	}
	waiting.Wait()
	if c.t.Failed() {
		c.t.FailNow()
	}
}

// start starts the process and fails the test if New fails.
func (p *process) start() {
	p.cluster.t.Helper()
	if err := p.launch(); err != nil {
		p.cluster.t.Fatalf("starting %s: %v", p.addr, err)
	}
}

// launch starts the process and returns the error from New.
func (p *process) launch() error {
	p.cluster.t.Helper()
	p.spawn((*exec.Cmd).Start)
	s := p.cluster.settings
	s.Bind, s.Advertise = p.addr, p.name
	if p.cluster.disk {
		s.DataDir = filepath.Join(p.cluster.dir, strings.ReplaceAll(p.addr, ":", "-"))
	}
	return p.try("Start", s, nil)
}

// spawn starts the process with the given function, but not its cache.
func (p *process) spawn(start func(*exec.Cmd) error) {
	t := p.cluster.t
	t.Helper()
	cmd := subprocess.Command([]string{nodeEnv + "=1", "GORACE=atexit_sleep_ms=0", "IMDGO_SECRET=" + p.secret})
	cmd.Path = cmp.Or(p.program, cmd.Path)
	cmd.Stderr = &p.log
	child, err := subprocess.StartWith(cmd, start)
	if err != nil {
		t.Fatal(err)
	}
	p.child = child
}

// kill kills the process, as kill -9 does.
func (p *process) kill() { p.child.Kill() }

// close closes the node and then kills its process.
func (p *process) close() {
	p.cluster.t.Helper()
	p.call("Close", 0, nil)
	p.kill()
}

// call invokes a method of the node and fails the test on error.
func (p *process) call(method string, arg, result any) {
	p.cluster.t.Helper()
	if err := p.try(method, arg, result); err != nil {
		p.cluster.t.Errorf("%s of %s: %v", method, p.addr, err)
	}
}

func (p *process) try(method string, arg, result any) error {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout+10*time.Second)
	defer cancel()
	return p.child.Call(ctx, method, arg, result)
}

func (p *process) get(key string) (value string) {
	p.cluster.t.Helper()
	p.call("Get", key, &value)
	return value
}

func (p *process) members() (members []monitor.Member) {
	p.cluster.t.Helper()
	p.call("Members", 0, &members)
	return members
}

func (p *process) stats() (f Stats) {
	p.cluster.t.Helper()
	p.call("Stats", 0, &f)
	return f
}

// eventually waits until a condition holds.
func (c *cluster) eventually(condition string, holds func() bool) {
	c.t.Helper()
	for start := time.Now(); !holds(); time.Sleep(50 * time.Millisecond) {
		if time.Since(start) > waitTimeout {
			c.t.Fatalf("timed out waiting until %s", condition)
		}
	}
}

// startLoad writes on the given nodes until stop is called. No write may fail.
func (c *cluster) startLoad(nodes ...*process) (stop func()) {
	done, writing := make(chan struct{}), new(sync.WaitGroup)
	for i, p := range nodes {
		for caller := range callers {
			writing.Go(func() {
				for n := 0; ; n++ {
					select {
					case <-done:
						return
					default:
					}
					if err := p.try("Set", Entry{
						Key:   fmt.Sprintf("%d-%d", i, caller),
						Value: fmt.Sprint(n),
					}, nil); err != nil {
						c.t.Errorf("write %d on %s: %v", n, p.addr, err)
						return
					}
					if !c.useCounters {
						continue
					}
					if err := p.try("Increment", fmt.Sprint(caller), nil); err != nil {
						c.t.Errorf("increment %d on %s: %v", n, p.addr, err)
						return
					}
					c.increments.Add(1)
				}
			})
		}
	}
	return func() { close(done); writing.Wait() }
}

// checkCounters checks that each acknowledged increment was applied exactly once.
func (c *cluster) checkCounters(p *process) {
	c.t.Helper()
	if !c.useCounters {
		return
	}
	total := 0
	for caller := range callers {
		now := 0
		p.call("Counter", fmt.Sprint(caller), &now)
		total += now
	}
	if total != int(c.increments.Load()) {
		c.t.Errorf("the counters have a total of %d after %d calls", total, c.increments.Load())
	}
}

func listen(t *testing.T, addr string) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	return l
}
