package integration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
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

// mapOf is the set of methods that [Map] and [PartitionedMap] share.
type mapOf[V any] interface {
	GetEntry(ctx context.Context, key string, opts ...imdgo.ReadOption) (imdgo.Entry[V], error)
	GetOrLoad(ctx context.Context, key string, load func(context.Context, string) (V, error),
		opts ...imdgo.WriteOption) (V, error)
	GetOrLoadMany(ctx context.Context, keys []string, load func(context.Context, []string) (map[string]V, error),
		opts ...imdgo.WriteOption) (map[string]V, error)
	Update(ctx context.Context, key string, change func(V, bool) (V, error), opts ...imdgo.WriteOption) (V, error)
	Increment(ctx context.Context, key string, delta V, opts ...imdgo.WriteOption) (V, error)
	Set(ctx context.Context, key string, value V, opts ...imdgo.WriteOption) error
	SetIfAbsent(ctx context.Context, key string, value V, opts ...imdgo.WriteOption) (imdgo.Version, bool, error)
	SetIfVersion(ctx context.Context, key string, old imdgo.Version, value V,
		opts ...imdgo.WriteOption) (imdgo.Version, bool, error)
	SetMany(ctx context.Context, values map[string]V, opts ...imdgo.WriteOption) error
	Delete(ctx context.Context, keys ...string) error
	Invalidate(ctx context.Context, keys ...string) error
	InvalidateAll(ctx context.Context) error
	DeleteIfVersion(ctx context.Context, key string, old imdgo.Version) (bool, error)
	GetAndDelete(ctx context.Context, key string) (V, bool, error)
	Expire(ctx context.Context, key string, ttl time.Duration) (bool, error)
	Persist(ctx context.Context, key string) (bool, error)
	Clear(ctx context.Context) error
}

// fixture is a three-node cluster that tests one kind of map.
type fixture struct {
	*imdgotest.Cluster
	partitioned bool
	name        string // name of the map under test
	log         *lockedBuffer
}

func (s *fixture) start(t *testing.T, opts ...imdgotest.Option) {
	log := imdgo.WithLogger(slog.New(slog.NewTextHandler(s.log, nil)))
	s.Cluster = imdgotest.NewCluster(t, 3, append(opts, imdgotest.WithCacheOptions(log))...)
}

// forEachKind runs test for replicated and for partitioned maps.
func forEachKind(t *testing.T, name string, test func(t *testing.T, s *fixture)) {
	for _, kind := range []string{"replicated", "partitioned"} {
		t.Run(name+"/"+kind, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				test(t, &fixture{partitioned: kind == "partitioned", name: "m", log: new(lockedBuffer)})
			})
		})
	}
}

// runOnAllNodes runs test for both kinds of map on a three-node cluster, with the map open on every node.
func runOnAllNodes(t *testing.T, name string, test func(t *testing.T, s *fixture, m [3]mapOf[int]),
	opts ...imdgo.MapOption) {
	forEachKind(t, name, func(t *testing.T, s *fixture) {
		s.start(t)
		test(t, s, openOnAll(t, s, opts...))
	})
}

// openOn opens the map under test on the named node.
func openOn[V any](t *testing.T, s *fixture, node string, opts ...imdgo.MapOption) mapOf[V] {
	t.Helper()
	if s.partitioned {
		return openPartitioned[V](t, s.Node(node).Cache, s.name, opts...)
	}
	return open[string, V](t, s.Node(node).Cache, s.name, opts...)
}

// openOnAll opens the map on all nodes and waits until it is usable.
func openOnAll(t *testing.T, s *fixture, opts ...imdgo.MapOption) (all [3]mapOf[int]) {
	for i, node := range threeNodes {
		all[i] = openOn[int](t, s, node, opts...)
		ok(t, all[i].Delete(ctx, "other"))
	}
	s.WaitReady()
	return all
}

// handleOn returns the handle in m that belongs to n.
func handleOn(m [3]mapOf[int], n *imdgotest.Node) mapOf[int] {
	return m[slices.Index(threeNodes, n.Name)]
}

// A spec is a test of a behavior that replicated and partitioned maps must share.
type spec struct {
	name  string
	check func(t *testing.T, s *fixture)
}

// readLatest performs a linearizable read and formats the value or the error.
func readLatest[V any](m mapOf[V], key string) string {
	e, err := m.GetEntry(ctx, key, imdgo.Linearizable)
	if errors.Is(err, imdgo.ErrNotFound) {
		return "nothing"
	} else if err != nil {
		return err.Error()
	}
	return fmt.Sprint(e.Value)
}

// readEventual performs an eventually consistent read and formats the result.
func readEventual(m mapOf[int], key string) string {
	e, err := m.GetEntry(ctxWithin(queryTime), key, imdgo.Eventual)
	if errors.Is(err, imdgo.ErrNotFound) {
		return "nothing"
	}
	return result(e.Value, err)
}

// setTo returns an update function that ignores the old value.
func setTo[V any](v V) func(V, bool) (V, error) { return func(V, bool) (V, error) { return v, nil } }

func plusOne(n int, _ bool) (int, error) { return n + 1, nil }

// queryTime is the latency of a query to the data source.
const queryTime = 100 * time.Millisecond

// loadValue returns a load function that returns v after queryTime.
func loadValue[V any](v V) func(context.Context, string) (V, error) {
	return func(context.Context, string) (V, error) { time.Sleep(queryTime); return v, nil }
}

// countingSource is a data source that returns the sequence number of each query.
type countingSource struct {
	latency time.Duration
	queries atomic.Int32
}

func (s *countingSource) load(ctx context.Context, _ string) (int, error) {
	n := int(s.queries.Add(1))
	select {
	case <-time.After(s.latency):
		return n, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (s *countingSource) loadMany(ctx context.Context, keys []string) (map[string]int, error) {
	n, err := s.load(ctx, "")
	return valuesFor(keys, n), err
}

func (s *countingSource) wantQueries(t *testing.T, want int) {
	t.Helper()
	if n := int(s.queries.Load()); n != want {
		t.Errorf("%d queries, want %d", n, want)
	}
}

// wantLoad checks a call of GetOrLoad.
func wantLoad[V any](t *testing.T, m mapOf[V], key string, load func(context.Context, string) (V, error), want V) {
	t.Helper()
	if v, err := m.GetOrLoad(ctx, key, load); !reflect.DeepEqual(v, want) || err != nil {
		t.Errorf("GetOrLoad returned %v, %v, want %v", v, err, want)
	}
}

// staggered starts the calls 10 ms apart and returns their results.
func staggered(calls ...func() string) string {
	results := make([]string, len(calls))
	var all sync.WaitGroup
	for i, call := range calls {
		all.Go(func() { results[i] = call() })
		time.Sleep(10 * time.Millisecond)
	}
	all.Wait()
	return strings.Join(results, "; ")
}

// maxStoreWait is the longest time for which GetOrLoad waits for a store.
const maxStoreWait = 100 * time.Millisecond

// awaitStores waits until a healthy cluster has stored the values that were loaded so far, which it does in the
// background. It must be called in a synctest bubble.
func awaitStores() {
	time.Sleep(maxStoreWait)
	synctest.Wait()
}

// readStored is readLatest after awaitStores.
func readStored[V any](m mapOf[V], key string) string {
	awaitStores()
	return readLatest(m, key)
}

// checkSpecs checks specs on one cluster per kind of map. Each spec gets its own map.
func checkSpecs(t *testing.T, specs []spec, opts ...imdgo.Option) {
	forEachKind(t, "statements", func(t *testing.T, s *fixture) {
		s.start(t, imdgotest.WithCacheOptions(opts...))
		for _, spec := range specs {
			s.name = spec.name
			spec.check(t, s)
			if t.Failed() {
				t.Fatalf("spec failed: %s", spec.name)
			}
		}
	})
}

func loadsValue[V any](v V, err error) func(context.Context, string) (V, error) {
	return func(context.Context, string) (V, error) { return v, err }
}
