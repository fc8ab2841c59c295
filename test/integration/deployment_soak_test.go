package integration

import (
	"context"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// TestSoak looks for state that accumulates. One pod outlives all others. In each round, one of those is replaced
// with Close and one without, the leader is isolated, and the clocks advance by a day. Every call must succeed.
//
// The test is sequential because it measures the whole process. Only with IMDGO_SOAK does it outlast the warm-up,
// during which logs and bounded histories fill.
func TestSoak(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	const warmUp = 40
	rounds := 2
	if testtier.IsSoak() {
		rounds = 200
	}
	synctest.Test(t, func(t *testing.T) {
		s := newSoak(t)
		var warm processUsage
		for round := 1; round <= rounds; round++ {
			s.runRound()
			now := processUsage{footprint.Heap(), runtime.NumGoroutine()}
			t.Logf("round %d: %d requests, %+v", round, s.requests, now)
			// Excuse: after the warm-up, the heap may grow by a tenth, and the goroutines by ten. Harness: imdgotest
			// itself keeps about a kilobyte per address, and idle workers come and go.
			if round <= warmUp {
				warm = processUsage{max(warm.heap, now.heap), max(warm.goroutines, now.goroutines)}
			} else if now.heap > warm.heap*110/100 || now.goroutines > warm.goroutines+10 {
				t.Fatalf("the process has grown from %+v to %+v", warm, now)
			}
		}
	})
}

type processUsage struct {
	heap       int64 // live bytes
	goroutines int
}

type soak struct {
	*deployment
	t        *testing.T
	serving  []soakPod // in the order of deployment.pods
	requests int
}

type soakPod struct {
	*imdgotest.Node
	counters, loaded, sessions *imdgo.Map[int, int]
	carts                      *imdgo.PartitionedMap[int, int]
}

func newSoak(t *testing.T) *soak {
	s := &soak{t: t, deployment: newDeployment(t, 3, imdgo.WithMemoryBytes(16<<20), imdgo.WithPartitionCount(8))}
	for _, n := range s.Nodes() {
		s.openMaps(n)
	}
	return s
}

func (s *soak) openMaps(n *imdgotest.Node) {
	ok(s.t, n.Cache.WaitReady(ctx))
	carts, err := imdgo.OpenPartitionedMap[int, int](n.Cache, "carts", imdgo.TTL(time.Hour))
	ok(s.t, err)
	s.serving = append(s.serving, soakPod{
		Node:     n,
		counters: open[int, int](s.t, n.Cache, "counters"),
		loaded: open[int, int](s.t, n.Cache, "loaded", imdgo.MaxEntries(200), imdgo.TTL(time.Hour),
			imdgo.TagsFunc(func(key, _ int) []string { return []string{strconv.Itoa(key)} })),
		sessions: open[int, int](s.t, n.Cache, "sessions", imdgo.MaxIdle(10*time.Minute)),
		carts:    carts,
	})
}

func (s *soak) runRound() {
	first := s.requests
	// Excuse: no call overlaps an event, or the 10 s after it. Harness: the searches of the chaos harness cover those.
	for _, event := range []func(){
		func() { s.replace(s.Stop) },
		func() {
			s.Isolate(s.Leader().Name)
			time.Sleep(10 * time.Second)
			s.Heal()
			time.Sleep(10 * time.Second)
		},
		func() { s.replace(s.Kill) },
		func() {
			_, err := s.Leader().Cache.Cluster().Verify(ctx)
			ok(s.t, err)
			advance(s.Cluster, 24*time.Hour)
			time.Sleep(5 * time.Second) // the leader removes the expired entries
		},
	} {
		for range 250 {
			s.serve(s.serving[s.requests%len(s.serving)], s.requests, max(first, s.requests-100))
			s.requests++
			time.Sleep(10 * time.Millisecond)
		}
		event()
	}
}

// replace adds a pod at a new address, and stops the second oldest.
func (s *soak) replace(stop func(name string)) {
	s.openMaps(s.add())
	old := s.serving[1]
	s.serving, s.pods = slices.Delete(s.serving, 1, 2), slices.Delete(s.pods, 1, 2)
	s.dns.set("shop-cache", slices.Clone(s.pods)...)
	stop(old.Name)
	time.Sleep(10 * time.Second)
	old.Cache = nil // imdgotest would keep it reachable
}

// serve writes the new key i, and reads an earlier one. Keys and tags are never reused, so any state that outlives
// them accumulates.
func (s *soak) serve(p soakPod, i, earlier int) {
	t := s.t
	count, err := p.counters.Increment(ctx, 0, 1)
	ok(t, err)
	if count != i+1 {
		t.Fatalf("%s counts %d requests, want %d", p.Name, count, i+1)
	}
	for _, key := range []int{i, earlier} {
		_, err = p.loaded.GetOrLoad(ctx, key, func(_ context.Context, key int) (int, error) { return key, nil })
		ok(t, err)
	}
	ok(t, p.loaded.Invalidate(ctx, -i))
	ok(t, p.Cache.InvalidateTags(ctx, strconv.Itoa(i-150)))
	ok(t, p.sessions.Set(ctx, i, i))
	if _, found := p.sessions.Get(earlier); !found {
		t.Fatalf("%s has lost session %d", p.Name, earlier)
	}
	ok(t, p.carts.Set(ctx, i, i))
	_, err = p.carts.Get(ctx, earlier)
	ok(t, err)
}
