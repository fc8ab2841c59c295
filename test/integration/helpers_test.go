package integration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/subprocess"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

var ctx = context.Background()

// deadMemberTimeout is the default of imdgo.WithDeadMemberTimeout.
const deadMemberTimeout = time.Minute

// newSingleNode starts a single-node cache and closes it when the test ends.
func newSingleNode(t testing.TB, opts ...imdgo.Option) *imdgo.Cache {
	t.Helper()
	c, err := imdgo.New(opts...)
	ok(t, err)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// skipUnderRace skips a test that measures memory when the race detector is on. The detector would make it
// ten times slower without changing the sizes, and other tests run the same code with more concurrency.
func skipUnderRace(t *testing.T) {
	t.Helper()
	if raceDetector {
		t.Skip("the race detector adds nothing to a memory measurement")
	}
}

// longUnlessRace assigns a highly concurrent test to the long tier, but always runs it under the race
// detector, where it is most useful.
func longUnlessRace(t *testing.T) {
	t.Helper()
	if !raceDetector {
		testtier.Long(t)
	}
}

// rounds returns how many times to repeat a scenario: n, or a fifth of n under the race detector, which
// looks for different bugs and makes each round ten times slower.
func rounds(n int) int {
	if raceDetector {
		return max(n/5, 1)
	}
	return n
}

// sleepIdle leaves the cluster idle for a long time. The race detector would take half a minute to simulate
// an idle hour, so under it the rest of the test is skipped.
func sleepIdle(t *testing.T, d time.Duration) {
	t.Helper()
	if raceDetector {
		t.Skip("skipping the idle period under the race detector")
	}
	time.Sleep(d)
}

func open[K imdgo.Key, V any](t testing.TB, c *imdgo.Cache, name string, opts ...imdgo.MapOption) *imdgo.Map[K, V] {
	t.Helper()
	m, err := imdgo.OpenMap[K, V](c, name, opts...)
	ok(t, err)
	return m
}

func ok(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantErr(t testing.TB, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Fatalf("got error %v, want %v", err, target)
		}
	}
}

// wantCanceled checks that err reports a cancellation, and not a timeout.
func wantCanceled(t testing.TB, err error) {
	t.Helper()
	if !errors.Is(err, context.Canceled) || errors.Is(err, imdgo.ErrTimeout) {
		t.Errorf("got error %v, want context.Canceled, and not ErrTimeout", err)
	}
}

// eventually waits until a condition holds. It fails the test after 10 s.
func eventually(t testing.TB, condition string, holds func() bool) {
	t.Helper()
	imdgotest.Eventually(t, 10*time.Second, func() error {
		if !holds() {
			return errors.New("timed out waiting until " + condition)
		}
		return nil
	})
}

// freeAddr returns an address on host whose port was free a moment ago.
func freeAddr(t *testing.T, host string) string {
	t.Helper()
	addrs, err := subprocess.FreeAddrs(1) // the kernel could give an ephemeral port to another test
	ok(t, err)
	_, port, err := net.SplitHostPort(addrs[0])
	ok(t, err)
	l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		t.Skipf("listening on %s: %v", host, err)
	}
	ok(t, l.Close())
	return net.JoinHostPort(host, port)
}

// settle waits until all nodes have applied the writes so far. It must be called in a synctest bubble.
func settle() {
	time.Sleep(time.Millisecond) // the leader sends its commit index to the followers
	synctest.Wait()
}

// maxLateExpiry is how long a follower may still return an expired entry.
const maxLateExpiry = 50 * time.Millisecond

// advance moves the clocks of all nodes forward by d and waits until expired entries are gone. It calls
// settle first: a newly started node sets its clock from the first log entry that it receives, so no entry
// from before the jump may still be in flight.
func advance(c *imdgotest.Cluster, d time.Duration) {
	settle()
	c.Advance(d)
	time.Sleep(maxLateExpiry)
}

// countdown returns a function that reports how much of d remains on an accurate clock.
func countdown(c *imdgotest.Cluster, d time.Duration) (left func() time.Duration) {
	clock := c.Clock().Node("countdown")
	deadline := clock.Elapsed() + d
	return func() time.Duration { return deadline - clock.Elapsed() }
}

// wantGet checks the value of key in each node's local replica of the default map. A nil want means that
// the key must be absent.
func wantGet(t *testing.T, key string, want any, nodes ...*imdgotest.Node) {
	t.Helper()
	for _, n := range nodes {
		if got, found := n.Cache.Get(key); got != want || found != (want != nil) {
			t.Errorf("%s: Get = %v for key %q, want %v", n.Name, got, key, want)
		}
	}
}

// wantLinearizable is like wantGet but performs a linearizable read.
func wantLinearizable(t *testing.T, key string, want any, n *imdgotest.Node) {
	t.Helper()
	e, err := open[string, any](t, n.Cache, "").GetEntry(ctx, key, imdgo.Linearizable)
	if want == nil && errors.Is(err, imdgo.ErrNotFound) {
		return
	}
	if err != nil || e.Value != want {
		t.Errorf("%s: GetEntry = %v for key %q (error %v), want %v", n.Name, e.Value, key, err, want)
	}
}

// wantTTL checks the remaining TTL of key in the default map, to within 100 ms. A want of 0 means that the
// entry must have no TTL.
func wantTTL(t *testing.T, key string, want time.Duration, nodes ...*imdgotest.Node) {
	t.Helper()
	for _, n := range nodes {
		got, found := open[string, any](t, n.Cache, "").TTL(key)
		if !found || (got == 0) != (want == 0) || (got-want).Abs() > 100*time.Millisecond {
			t.Errorf("%s: TTL = %v for key %q (found: %v), want %v", n.Name, got, key, found, want)
		}
	}
}

// wantApplied checks the result of a conditional write.
func wantApplied(t *testing.T, method string, applied bool, err error, want bool) {
	t.Helper()
	if applied != want || err != nil {
		t.Errorf("%s returned %v, %v, want %v", method, applied, err, want)
	}
}

// mapOn opens a map with string keys on the named node.
func mapOn[V any](t *testing.T, c *imdgotest.Cluster, node, name string) *imdgo.Map[string, V] {
	t.Helper()
	return open[string, V](t, c.Node(node).Cache, name)
}

// lockedBuffer collects log output in a synctest bubble.
type lockedBuffer struct{ subprocess.Output }

// String returns the output, including the records that were still queued.
func (l *lockedBuffer) String() string {
	synctest.Wait()
	return l.Output.String()
}

func (l *lockedBuffer) count(text string) int { return strings.Count(l.String(), text) }

var threeNodes = []string{"n1", "n2", "n3"}

// ctxWithin returns a context that times out after d.
func ctxWithin(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(ctx, d)
	context.AfterFunc(ctx, cancel)
	return ctx
}

// within returns a context that times out after d.
func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(ctx, d)
	t.Cleanup(cancel)
	return ctx
}

func openPartitioned[V any](t testing.TB, cache *imdgo.Cache, name string,
	opts ...imdgo.MapOption) *imdgo.PartitionedMap[string, V] {
	t.Helper()
	m, err := imdgo.OpenPartitionedMap[string, V](cache, name, opts...)
	ok(t, err)
	return m
}

func rawMap(t *testing.T, c *imdgo.Cache, name string) *manage.Map {
	t.Helper()
	m, err := manage.Of(c).Map(name)
	ok(t, err)
	return m
}

func key(i int) string { return fmt.Sprintf("session-%08d", i) }

func manyKeys(prefix string, n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprint(prefix, i)
	}
	return keys
}

func valuesFor(keys []string, v int) map[string]int {
	values := make(map[string]int, len(keys))
	for _, key := range keys {
		values[key] = v
	}
	return values
}

type record struct {
	Owner string
	Count int
	Body  []byte
}

// These are the types that successive releases of a program store in the same map.
type (
	productV1 struct{ Price int }
	productV2 struct{ Cents int }
	productV3 struct{ Price string }
)

// result formats the results of a call.
func result(results ...any) string { return fmt.Sprint(results...) }

// wantResults takes pairs of strings, got followed by want, and checks that each pair is equal.
func wantResults(t *testing.T, pairs ...string) {
	t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i] != pairs[i+1] {
			t.Errorf("call %d returned %s, want %s", i/2+1, pairs[i], pairs[i+1])
		}
	}
}

// wantFasterThan checks that f takes at most limit.
func wantFasterThan(t *testing.T, limit time.Duration, f func()) {
	t.Helper()
	start := time.Now()
	f()
	if time.Since(start) > limit {
		t.Errorf("took %v, want at most %v", time.Since(start), limit)
	}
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

// sleepRandom sleeps for a random time up to d.
func sleepRandom(random *rand.Rand, d time.Duration) {
	time.Sleep(1 + time.Duration(random.Int64N(int64(d))))
}

// startWorkers starts perNode goroutines for each node, which call work repeatedly until stop is called.
func startWorkers(t *testing.T, c *imdgotest.Cluster, perNode int, random *rand.Rand,
	work func(node string, id int, random *rand.Rand)) (stop func()) {
	var running sync.WaitGroup
	var stopped atomic.Bool
	for i, n := range c.Nodes() {
		for j := range perNode {
			id, seed := i*perNode+j, random.Uint64()
			running.Go(func() {
				own := rand.New(rand.NewPCG(seed, 0))
				for !stopped.Load() {
					work(n.Name, id, own)
					sleepRandom(own, 100*time.Millisecond)
				}
			})
		}
	}
	return func() {
		t.Helper()
		stopped.Store(true)
		running.Wait()
	}
}

// isUnknownOutcome reports whether the outcome of a write is unknown. It fails the test if the error is
// not one of those that faults can cause.
func isUnknownOutcome(t *testing.T, err error) bool {
	switch {
	case errors.Is(err, imdgo.ErrUnknownOutcome):
		return true
	case errors.Is(err, imdgo.ErrNoLeader), errors.Is(err, imdgo.ErrTimeout), errors.Is(err, imdgo.ErrClosed):
	default:
		t.Errorf("unexpected error: %v", err)
	}
	return false
}

func wantErrText(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got error %v, want one with %q", err, text)
	}
}

// canceledContext returns the context of a request whose client has disconnected.
func canceledContext() context.Context {
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	return canceled
}
