package integration

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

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

// An instance is a pod of a fleet, with an open map.
type instance struct {
	*imdgotest.Node
	m *imdgo.Map[int64, string]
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

// atMost checks a measurement against its limit, and logs it.
func atMost[T cmp.Ordered](t *testing.T, what string, got, limit T) {
	t.Helper()
	if got > limit {
		t.Errorf("%s: got %v, want at most %v", what, got, limit)
		return
	}
	t.Logf("%s: %v", what, got)
}

// TestLeaderSendsEachWriteOncePerPod checks the basis of the sizing rule for the leader's link.
func TestLeaderSendsEachWriteOncePerPod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const followers, size = 4, 10_000
		f := newFleet(t, 3, podBudget)
		f.setLinks(time.Millisecond, gigabit)
		atMost(t, "pods that are not ready", awaitReady(f.start(2), time.Minute).failed, 0)
		leader := f.leader()
		ok(t, leader.m.SetMany(ctx, f.batch(1, 1)))
		before := f.Net().Traffic(leader.Name).Bytes
		stop := f.write(f.follower(), 100, size)
		time.Sleep(time.Second)
		writes := stop()
		atMost(t, "staleness", f.staleFor(leader, f.follower(), 1), 10*time.Millisecond)
		sent := f.Net().Traffic(leader.Name).Bytes - before
		want := int64(len(writes.succeeded)) * followers * size
		if sent < want || sent > want*11/10 {
			t.Errorf("the leader sent %d bytes, want %d plus at most 10%%; writes: %v", sent, want, writes)
		}
	})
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
