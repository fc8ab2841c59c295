package integration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

func pod(i int) string { return fmt.Sprintf("10.0.%d.%d", i/256, i%256) }

// pods returns the addresses of the pods from first to last, inclusive.
func pods(first, last int) (addrs []string) {
	for i := first; i <= last; i++ {
		addrs = append(addrs, pod(i))
	}
	return addrs
}

// fakeResolver is a DNS resolver whose records a test can change.
type fakeResolver struct {
	mu       sync.Mutex // guards the fields below
	hosts    map[string][]string
	services map[string][]string
}

func (s *fakeResolver) set(host string, ips ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hosts == nil {
		s.hosts = make(map[string][]string)
	}
	s.hosts[host] = ips
}

func (s *fakeResolver) LookupNetIP(_ context.Context, _, host string) (ips []netip.Addr, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ip := range s.hosts[host] {
		ips = append(ips, netip.MustParseAddr(ip))
	}
	if len(ips) == 0 {
		err = errors.New("no such host")
	}
	return ips, err
}

func (s *fakeResolver) LookupSRV(_ context.Context, _, _, name string) (string, []*net.SRV, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var records []*net.SRV
	for _, target := range s.services[name] {
		records = append(records, &net.SRV{Target: target + ".", Port: 6701})
	}
	if len(records) == 0 {
		return "", nil, errors.New("no such service")
	}
	return name, records, nil
}

// deployment is the Deployment of docs/kubernetes.md. Each pod gets a new address, and the headless
// service resolves to the running pods.
type deployment struct {
	*imdgotest.Cluster
	dns      fakeResolver
	pods     []string // the oldest first
	started  int
	dataDirs string // if set, the parent of the data directories of pods that start later
}

func newDeployment(t *testing.T, pods int, opts ...imdgo.Option) *deployment {
	d := new(deployment)
	d.Cluster = imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers("dns:shop-cache"),
		imdgo.WithResolver(&d.dns), imdgo.WithMinInstances(3), imdgo.WithClusterName("shop")),
		imdgotest.WithCacheOptions(opts...))
	for range pods {
		d.add()
	}
	d.WaitReady()
	return d
}

func (d *deployment) add() *imdgotest.Node {
	d.started++
	d.pods = append(d.pods, pod(d.started))
	d.dns.set("shop-cache", slices.Clone(d.pods)...)
	if d.dataDirs != "" {
		return d.Start(pod(d.started), imdgo.WithAdvertiseAddr(pod(d.started)),
			imdgo.WithDataDir(filepath.Join(d.dataDirs, pod(d.started))))
	}
	return d.Start(pod(d.started))
}

// killOldest stops a pod without Close.
func (d *deployment) killOldest() {
	oldest := d.pods[0]
	d.pods = d.pods[1:]
	d.dns.set("shop-cache", slices.Clone(d.pods)...)
	d.Kill(oldest)
}

// autoscaled is a service behind dns:shop, whose bootstrap quorum is a majority of its minimum of three pods.
type autoscaled struct {
	*imdgotest.Cluster
	dns fakeResolver
	log lockedBuffer
}

func newAutoscaled(t *testing.T) *autoscaled {
	a := new(autoscaled)
	a.Cluster = imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers("dns:shop"),
		imdgo.WithResolver(&a.dns), imdgo.WithMinInstances(3),
		imdgo.WithLogger(slog.New(slog.NewTextHandler(&a.log, nil)))))
	return a
}

// list makes DNS return the first n pods.
func (a *autoscaled) list(n int) { a.dns.set("shop", pods(1, n)...) }

func (a *autoscaled) start(names []string) {
	for _, name := range names {
		a.Start(name)
	}
}

// silence makes addresses drop all packets, as those of deleted pods do.
func (a *autoscaled) silence(addrs ...string) {
	for _, addr := range addrs {
		a.Net().Isolate(addr)
	}
}

func (a *autoscaled) wantBootstraps(t *testing.T, want int) {
	t.Helper()
	if got := a.log.count("event=cluster_bootstrapped"); got != want {
		t.Fatalf("%d clusters were bootstrapped, want %d", got, want)
	}
}

const (
	gigabit = 125_000_000 // bytes per second
	// podBudget is the default memory budget of a pod with the 1 GiB of the Kubernetes manifests.
	podBudget = 205 << 20
)

// A fleet is a deployment whose links have latency and limited bandwidth. It must run in a synctest bubble.
type fleet struct {
	*deployment
	t         *testing.T
	instances []*instance // the oldest first
	rtt       time.Duration
	egress    int
	lastKey   atomic.Int64
}

// newFleet starts n pods, at least three, on links without limits; see setLinks.
func newFleet(t *testing.T, n int, budget int64, opts ...imdgo.Option) *fleet {
	t.Helper()
	return newFleetOn(t, false, n, budget, opts...)
}

// newFleetOn is like newFleet, but gives the pods data directories if disks is set.
func newFleetOn(t *testing.T, disks bool, n int, budget int64, opts ...imdgo.Option) *fleet {
	t.Helper()
	opts = append([]imdgo.Option{imdgo.WithMemoryBytes(budget)}, opts...)
	dir := ""
	if disks {
		dir = t.TempDir() // first, so that it is removed after the pods have stopped
	}
	f := &fleet{deployment: newDeployment(t, 0, opts...), t: t}
	f.dataDirs = dir
	t.Cleanup(func() { f.setLinks(0, 0) })
	for _, count := range []int{3, n - 3} {
		f.start(count)
		f.WaitReady()
	}
	time.Sleep(3 * time.Second) // keep the traffic of the joins out of measurements
	return f
}

// setLinks sets the round-trip time between all pods, and the bytes per second that each can send, or 0 for no
// limit. Both also apply to pods that start later.
func (f *fleet) setLinks(rtt time.Duration, egress int) {
	f.rtt = rtt
	f.egress = egress
	for _, name := range f.pods {
		f.connect(name)
	}
}

func (f *fleet) connect(name string) {
	f.Net().LimitBandwidth(name, f.egress, 0)
	for _, other := range f.pods {
		if other != name {
			f.Delay(name, other, f.rtt/2)
		}
	}
}

// start adds n pods, and returns them without waiting until they are ready.
func (f *fleet) start(n int) (started []*instance) {
	for range n {
		f.connect(pod(f.started + 1))
		node := f.add()
		started = append(started, &instance{node, open[int64, string](f.t, node.Cache, "m", imdgo.TTL(time.Hour))})
	}
	f.instances = append(f.instances, started...)
	return started
}

func (f *fleet) leader() *instance   { return f.instanceOf(f.Leader()) }
func (f *fleet) follower() *instance { return f.instanceOf(f.Followers()[0]) }

func (f *fleet) instanceOf(n *imdgotest.Node) *instance {
	return f.instances[slices.IndexFunc(f.instances, func(p *instance) bool { return p.Node == n })]
}

// batch returns n entries with new, positive keys, and values of the given size.
func (f *fleet) batch(n, size int) map[int64]string {
	entries := make(map[int64]string, n)
	value := strings.Repeat("x", size)
	for range n {
		entries[f.lastKey.Add(1)] = value
	}
	return entries
}

// write sets new keys on p at a fixed rate, until stop is called.
func (f *fleet) write(p *instance, perSecond, size int) (stop func() *latencies) {
	value := strings.Repeat("x", size)
	return callAtRate(perSecond, func() error { return p.m.Set(ctx, f.lastKey.Add(1), value) })
}

// staleFor invalidates a key on writer, and returns how long reader still serves it, up to a minute.
func (f *fleet) staleFor(writer, reader *instance, key int64) time.Duration {
	start := time.Now()
	ok(f.t, writer.m.Invalidate(ctx, key))
	for time.Since(start) < time.Minute {
		if _, hit := reader.m.Get(key); !hit {
			break
		}
		time.Sleep(5 * time.Millisecond)
	}
	return time.Since(start)
}

// fill writes values of the given size that add up to bytes.
func (f *fleet) fill(bytes, size int) {
	leader := f.leader()
	n := max(200_000/size, 1)
	for ; bytes > 0; bytes -= n * size {
		ok(f.t, leader.m.SetMany(ctx, f.batch(n, size)))
		time.Sleep(10 * time.Millisecond)
	}
}

// abortedTransfers returns the number of warnings about aborted snapshot transfers that the leader has recorded.
func (f *fleet) abortedTransfers() (n int) {
	for _, e := range eventsOf(f.leader().Cache, 0) {
		if e.Name == "snapshot_transfer_aborted" {
			n++
		}
	}
	return n
}

// An instance is a pod of a fleet, with an open map.
type instance struct {
	*imdgotest.Node
	m *imdgo.Map[int64, string]
}

// awaitReady measures how long the pods take to become ready. Those that exceed limit count as failed.
func awaitReady(pods []*instance, limit time.Duration) *latencies {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	l := new(latencies)
	var wg sync.WaitGroup
	for _, p := range pods {
		wg.Go(func() { l.measure(func() error { return p.Cache.WaitReady(ctx) }) })
	}
	wg.Wait()
	return l
}

// callAtRate starts calls at a fixed rate, whether or not the earlier ones have returned. stop waits for them.
func callAtRate(perSecond int, call func() error) (stop func() *latencies) {
	l := new(latencies)
	var wg sync.WaitGroup
	var stopped atomic.Bool
	wg.Go(func() {
		for !stopped.Load() {
			wg.Go(func() { l.measure(call) })
			time.Sleep(time.Second / time.Duration(perSecond))
		}
	})
	return func() *latencies {
		stopped.Store(true)
		wg.Wait()
		return l
	}
}

// latencies records the outcomes of calls. Read it only after all of them have returned.
type latencies struct {
	mu        sync.Mutex
	succeeded []time.Duration
	failed    int
}

func (l *latencies) measure(call func() error) {
	start := time.Now()
	err := call()
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.failed++
		return
	}
	l.succeeded = append(l.succeeded, time.Since(start))
}

// percentile returns a percentile of the successful calls, or 0 if there are none.
func (l *latencies) percentile(p int) time.Duration {
	if len(l.succeeded) == 0 {
		return 0
	}
	slices.Sort(l.succeeded)
	return l.succeeded[(len(l.succeeded)-1)*p/100]
}

func (l *latencies) String() string {
	return fmt.Sprintf("%d succeeded, %d failed, p50 %v, p99 %v, max %v", len(l.succeeded), l.failed,
		l.percentile(50), l.percentile(99), l.percentile(100))
}
