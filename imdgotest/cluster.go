package imdgotest

import (
	"cmp"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

// maxWait bounds every wait of a Cluster: for a leader, readiness, convergence and shutdown. It is
// generous, because a cluster outside a synctest bubble may run on a busy machine.
const maxWait = 30 * time.Second

// An Option configures a [Cluster].
type Option func(*settings)

type settings struct {
	cacheOptions []imdgo.Option
	loopback     bool
	manualStart  bool
	dataDir      string
}

// WithCacheOptions passes opts to [imdgo.New] for every node. The Cluster sets the members, bind
// address, network, clock and logger itself; opts take precedence over those settings.
func WithCacheOptions(opts ...imdgo.Option) Option {
	return func(s *settings) { s.cacheOptions = append(s.cacheOptions, opts...) }
}

// WithLoopback connects the nodes over loopback TCP instead of the default in-memory network. Such
// a cluster cannot run in a synctest bubble.
func WithLoopback() Option { return func(s *settings) { s.loopback = true } }

// WithManualStart prevents [NewCluster] from starting any nodes. The test starts each one with
// [Cluster.Start].
func WithManualStart() Option { return func(s *settings) { s.manualStart = true } }

// WithDataDirs gives each node a data directory under dir, which the node reuses when it restarts;
// see [imdgo.WithDataDir]. By default, nodes keep their state in memory only.
func WithDataDirs(dir string) Option { return func(s *settings) { s.dataDir = dir } }

// A Cluster is a set of in-process imdgo nodes that share a [Net] and a [Clock]. [NewCluster] names
// its nodes n1, n2 and so on. [Cluster.Start] accepts any other name as well, and that node joins
// as a new member.
//
// A Cluster is safe for concurrent use. However, Start, Leader, Followers and WaitReady call
// t.Fatal on failure, so they must be called from the goroutine running the test. Node, Kill, Stop,
// Leave and Restart also call t.Fatal if they are misused, for example with an unknown name.
//
// When the test finishes, the Cluster heals the network, waits for the running nodes to converge,
// and closes them. The test fails if their replicated maps still differ after 30 seconds. If the test
// has failed for any reason, the Cluster prints the last 4000 lines of the nodes' logs.
//
// Nodes cannot converge without a quorum. A test that kills a majority of the nodes must either
// restart them or stop the remaining ones.
type Cluster struct {
	t        testing.TB
	settings settings
	members  []string // seed addresses
	network  *Net
	clock    *Clock
	logs     *recorder
	killed   sync.WaitGroup // waits for killed nodes to close

	mu    sync.Mutex // guards nodes and the stopped field of each node
	nodes map[string]*Node
}

// A Node is one run of a [Cluster] node, from its start until it is stopped or killed. After a
// restart, [Cluster.Node] returns a new Node.
type Node struct {
	Name  string       // for example "n1"
	Cache *imdgo.Cache // closed when the node is stopped or killed

	stopped bool
}

func address(name string) string { return net.JoinHostPort(name, port) }

// Net returns the network that connects the nodes.
func (c *Cluster) Net() *Net { return c.network }

// Clock returns the clock that the nodes share.
func (c *Cluster) Clock() *Clock { return c.clock }

func (c *Cluster) find(name string) (*Node, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, ok := c.nodes[name]
	return n, ok
}

func (c *Cluster) isStopped(n *Node) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return n.stopped
}

// Node returns the most recent run of the named node, even if it has been stopped. It fails the
// test if the node was never started.
func (c *Cluster) Node(name string) *Node {
	c.t.Helper()
	n, ok := c.find(name)
	if !ok {
		c.t.Fatalf("node %s was never started", name)
	}
	return n
}

// Nodes returns the running nodes in natural order of their names, so n2 precedes n10.
func (c *Cluster) Nodes() []*Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	var running []*Node
	for _, n := range c.nodes {
		if !n.stopped {
			running = append(running, n)
		}
	}
	slices.SortFunc(running, func(a, b *Node) int {
		return cmp.Or(cmp.Compare(len(a.Name), len(b.Name)), cmp.Compare(a.Name, b.Name))
	})
	return running
}

// port is the same for every node, because their host names differ.
const port = "6701"
