package loader

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/telemetry/loglimit"
)

// A fixture is a map of strings on one node, in a synctest bubble. The test plays its callers, its data source and
// the rest of the cluster. Each step returns when the node has reacted, and only sleep lets time pass. A query that
// the test does not expect fails it.
type fixture struct {
	*loader
	t       *testing.T
	node    *fakeNode
	m       *fakeMap
	shard   *fakeShard  // the first
	queries chan *query // the calls of the load function that the test has not looked at
}

// An option changes the settings of the map under test.
type option func(*settings)

func partitioned(s *settings)  { s.replicated = false }
func linearizable(s *settings) { s.guarantee.Linearizable = true }
func tagged(s *settings)       { s.hasTags = true }

// run runs a test with a replicated map, unless an option says otherwise.
func run(t *testing.T, test func(*fixture), opts ...option) {
	synctest.Test(t, func(t *testing.T) { test(newFixture(t, opts)) })
}

// runBothKinds runs a test with a replicated and with a partitioned map.
func runBothKinds(t *testing.T, test func(*fixture), opts ...option) {
	t.Run("replicated", func(t *testing.T) { run(t, test, opts...) })
	t.Run("partitioned", func(t *testing.T) { run(t, test, append(opts, partitioned)...) })
}

func newFixture(t *testing.T, opts []option) *fixture {
	plan, err := value.NewPlan(reflect.TypeFor[string](), nil)
	if err != nil {
		t.Fatal(err)
	}
	s := settings{name: "m", counters: new(kv.Counters), plan: plan, replicated: true}
	for _, o := range opts {
		o(&s)
	}
	metadata := newFakeShard(true)
	m := &fakeMap{settings: s, shards: []*fakeShard{metadata}}
	if !s.replicated {
		m.shards = []*fakeShard{newFakeShard(false), newFakeShard(false)}
	}
	n := newFakeNode()
	g := newGroup(environment{store: n, host: n, replica: metadata, local: local.New(n, n, n), timeout: cacheTimeout,
		log: hclog.NewNullLogger(), logLimiter: new(loglimit.Limiter)})
	f := &fixture{loader: newLoader(g, m, m, s), t: t, node: n, m: m, shard: m.shards[0],
		queries: make(chan *query, 1000)}
	t.Cleanup(f.closeAndCheck)
	return f
}

// reopen returns another handle of the same map on the same node.
func (f *fixture) reopen(o option) *fixture {
	s := f.settings
	o(&s)
	other := *f
	other.loader = newLoader(f.group, f.m, f.m, s)
	return &other
}

// closeAndCheck closes the node, and checks that its loads have left nothing behind.
func (f *fixture) closeAndCheck() {
	f.wantNoQuery()
	f.node.close()
	sleep(time.Minute)
	if err := f.node.Failure(); err != nil {
		f.t.Errorf("the node has failed: %v", err)
	}
	g := f.group
	for what, n := range map[string]int{
		"keys":             len(g.keys),
		"running loads":    len(g.loading),
		"detached loads":   g.numDetached,
		"refreshes":        len(g.numRefreshes),
		"background bytes": int(g.backgroundBytes.Load()),
		"bytes in flight":  g.replicatedStores.inFlight + g.partitionedStores.inFlight,
	} {
		if n != 0 {
			f.t.Errorf("%d %s are left", n, what)
		}
	}
	for _, s := range f.m.shards {
		for key, l := range s.leases {
			if l.heldHere {
				f.t.Errorf("the lease on %q was not released", key)
			}
		}
	}
}

// sleep lets d pass, and returns when the node has reacted.
func sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// wantStored checks the leader's entry for a key. An empty value stands for no entry.
func (f *fixture) wantStored(key, want string) {
	f.t.Helper()
	s := f.m.shardOf(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, _, _ := s.keyAt(key, s.latest())
	if string(e.Bytes) != want {
		f.t.Errorf("the cluster holds %q for %q, want %q", e.Bytes, key, want)
	}
}

func (f *fixture) wantNotStored(key string) {
	f.t.Helper()
	f.wantStored(key, "")
}

func (f *fixture) wantCount(name string, counter *atomic.Uint64, want uint64) {
	f.t.Helper()
	if got := counter.Load(); got != want {
		f.t.Errorf("%s = %d, want %d", name, got, want)
	}
}

// A caller is a call of GetOrLoad or GetOrLoadMany, on its own goroutine.
type caller struct {
	t      *testing.T
	cancel context.CancelFunc
	done   chan struct{}

	// These are set before done is closed.
	results  map[string]result
	err      error
	panicked any
}

func (f *fixture) get(key string) *caller { return f.start(context.Background(), false, key) }

func (f *fixture) getMany(keys ...string) *caller {
	return f.start(context.Background(), true, keys...)
}

func (f *fixture) getWithin(timeout time.Duration, key string) *caller {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	f.t.Cleanup(cancel)
	return f.start(ctx, false, key)
}

// load misses a key, and replies to the query with a value.
func (f *fixture) load(key, value string, tags ...string) {
	f.t.Helper()
	c := f.get(key)
	f.wantQuery(key).reply(value, tags...)
	c.want(value)
}

func (f *fixture) start(ctx context.Context, many bool, keys ...string) *caller {
	ctx, cancel := context.WithCancel(ctx)
	c := &caller{t: f.t, done: make(chan struct{}), results: make(map[string]result)}
	c.cancel = func() {
		cancel()
		synctest.Wait()
	}
	go func() {
		defer close(c.done)
		defer func() { c.panicked = recover() }()
		c.err = f.getOrLoadInto(ctx, c.results, keys, fakeSource{f.queries, many})
	}()
	synctest.Wait()
	return c
}

// getOrLoadInto does what [Typed] does, without encoding anything.
func (f *fixture) getOrLoadInto(ctx context.Context, results map[string]result, keys []string, src source) error {
	use := func(h *hit) bool {
		if !h.Found() || f.m.IsForeign(h.Format) {
			return false
		}
		results[h.Key] = found(string(h.Bytes))
		return true
	}
	var hits []hit
	var missing []kv.Key
	for _, key := range keys {
		s := f.m.shardOf(key)
		h := hit{s, s.lookUp(key)}
		if f.isLocal() && f.m.isCurrent(s) && f.isUsable(ctx, &h) && use(&h) {
			hits = append(hits, h)
		} else {
			missing = append(missing, kv.Key{Encoded: key})
		}
	}
	f.refresh(src, kv.WriteOptions{}, hits)
	if len(missing) == 0 {
		return nil
	}
	return f.getOrLoad(ctx, missing, src, kv.WriteOptions{},
		func(_ context.Context, _ int, h *hit) bool { return use(h) },
		func(i int, r result) { results[missing[i].Encoded] = r })
}

func (c *caller) hasReturned() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

func (c *caller) wantWaiting() {
	c.t.Helper()
	if c.hasReturned() {
		c.t.Fatalf("the caller has returned %q, %v; want it to wait", c.values(), c.err)
	}
}

func (c *caller) wantReturned() {
	c.t.Helper()
	if !c.hasReturned() {
		c.t.Fatal("the caller is still waiting")
	}
}

// want checks that the caller has returned these values, in the order of their keys.
func (c *caller) want(values ...string) {
	c.t.Helper()
	c.wantErr(nil)
	if got := c.values(); !slices.Equal(got, values) {
		c.t.Fatalf("the caller got %q, want %q", got, values)
	}
}

func (c *caller) wantErr(want error) {
	c.t.Helper()
	c.wantReturned()
	if c.panicked != nil || !errors.Is(c.err, want) {
		c.t.Fatalf("the caller got error %v and panic %v, want error %v", c.err, c.panicked, want)
	}
}

func (c *caller) values() (values []string) {
	for _, key := range slices.Sorted(maps.Keys(c.results)) {
		values = append(values, string(c.results[key].Bytes))
	}
	return values
}

// A fakeSource is a load function that hands each call to the test.
type fakeSource struct {
	queries chan<- *query
	many    bool
}

func (s fakeSource) isMany() bool { return s.many }
func (s fakeSource) isNil() bool  { return false }

func (s fakeSource) load(ctx context.Context, keys []string, _ table, _ kv.WriteOptions) ([]result, error) {
	q := &query{ctx: ctx, keys: keys, outcome: make(chan func() ([]result, error), 1)}
	s.queries <- q
	select {
	case outcome := <-q.outcome:
		return outcome()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// A query is a call of the load function. It blocks until the test finishes it, or until it is canceled.
type query struct {
	ctx     context.Context
	keys    []string
	outcome chan func() ([]result, error)
}

// wantQuery returns the next query, and checks that it is for these keys.
func (f *fixture) wantQuery(keys ...string) *query {
	f.t.Helper()
	if len(f.queries) == 0 {
		f.t.Fatalf("got no query, want one for %q", keys)
	}
	q := <-f.queries
	if !slices.Equal(q.keys, keys) {
		f.t.Fatalf("got a query for %q, want one for %q", q.keys, keys)
	}
	return q
}

func (f *fixture) wantNoQuery() {
	f.t.Helper()
	for len(f.queries) > 0 {
		q := <-f.queries
		f.t.Errorf("unexpected query for %s", strings.Join(q.keys, ", "))
	}
}

// finish makes the load function call outcome, and return its results.
func (q *query) finish(outcome func() ([]result, error)) {
	q.outcome <- outcome
	synctest.Wait()
}

func (q *query) replyWith(results ...result) {
	q.finish(func() ([]result, error) { return results, nil })
}

func (q *query) reply(value string, tags ...string) { q.replyWith(found(value, tags...)) }
func (q *query) fail(err error)                     { q.finish(func() ([]result, error) { return nil, err }) }
func (q *query) isCanceled() bool                   { return q.ctx.Err() != nil }

// absent is the result for a key that the function of GetOrLoadMany omits.
var absent result

func found(value string, tags ...string) result {
	return result{found: true, Value: kv.Value{Bytes: []byte(value), Tags: tagsOf(tags...)}, original: value}
}
