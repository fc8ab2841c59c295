package readthrough

import (
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// In the steady state, each entry of a shared cache stands for one miss within the last TTL.
func TestWorkloadsAreNamedAfterTheirHits(t *testing.T) {
	for _, w := range Workloads {
		preloads, _ := replay(newTraffic(w, 1), true)
		entries := 0
		for _, p := range preloads {
			entries += len(p.Loaded)
		}
		reads := float64(w.Rate*w.Reads) * (1 - updateShare) * w.TTL.Seconds()
		hits := 100 * (1 - float64(entries)/reads)
		t.Logf("%s: %.2f %% hits", w.Name, hits)
		var wantHits, wantReads int
		if _, err := fmt.Sscanf(w.Name, "%dx%d", &wantHits, &wantReads); err != nil {
			t.Fatal(err)
		}
		tolerance := min(1.5, 0.15*float64(100-wantHits))
		if math.Abs(hits-float64(wantHits)) > tolerance || w.Reads != wantReads {
			t.Errorf("%s has %.2f %% hits and %d reads", w.Name, hits, w.Reads)
		}
	}
}

// small is a workload whose TTLs pass quickly in virtual time, and whose local caches hold many stale rows.
var small = Workload{Rows: 500, Exponent: 0.5, Reads: 2, Rate: 500, TTL: 10 * time.Second}

func TestAllCachesGetTheSameRequests(t *testing.T) {
	shared := newTraffic(small, 1)
	local := newTraffic(small, 1)
	_, sharedVersions := replay(shared, true)
	_, localVersions := replay(local, false)
	if !reflect.DeepEqual(sharedVersions, localVersions) || !reflect.DeepEqual(shared.next(), local.next()) {
		t.Error("the requests depend on the cache")
	}
}

func TestUpdatesAreUniform(t *testing.T) {
	_, versions := replay(newTraffic(Workload{Rows: 10, Exponent: 2, Reads: 1, Rate: 1000, TTL: time.Minute}, 1), true)
	for id, updates := range versions {
		if updates < 130 || updates > 230 {
			t.Errorf("row %d has %d updates, want about 180", id, updates)
		}
	}
}

// newOtterService returns a generator for instances with an otter each, in this process.
func newOtterService(t *testing.T, traffic *traffic, preloads [instances]Preload, versions []int) *generator {
	g := &generator{traffic: traffic, database: newDatabase(0, versions), versions: versions}
	for _, p := range preloads {
		c, err := newOtter(traffic.TTL)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.rows.StopAllGoroutines() })
		s := service{c, g.database}
		if err := s.store(t.Context(), p.Loaded, time.Now()); err != nil {
			t.Fatal(err)
		}
		g.instances = append(g.instances, s)
	}
	return g
}

// A short run after a preload has the queries and stale reads of caches that have really been running.
func TestPreloadIsTheSteadyState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run := func(g *generator, d time.Duration) (queries, stale float64) {
			r, err := g.run(t.Context(), d)
			if err != nil {
				t.Fatal(err)
			}
			return r.QueriesPerThousand(), 1000 * float64(r.Stale) / float64(r.Reads)
		}
		running := newOtterService(t, newTraffic(small, 0), [instances]Preload{}, make([]int, small.Rows))
		run(running, 2*small.TTL)
		wantQueries, wantStale := run(running, 10*small.TTL)

		const rounds = 20
		var queries, stale float64
		for seed := range uint64(rounds) {
			traffic := newTraffic(small, seed)
			preloads, versions := replay(traffic, false)
			q, s := run(newOtterService(t, traffic, preloads, versions), small.TTL/10)
			queries += q / rounds
			stale += s / rounds
		}
		t.Logf("per 1,000 reads: %.0f and %.0f queries, %.1f and %.1f stale", queries, wantQueries, stale, wantStale)
		if math.Abs(queries/wantQueries-1) > 0.15 || math.Abs(stale/wantStale-1) > 0.25 {
			t.Error("the preloaded caches differ from the running ones")
		}
	})
}

func TestSharedCacheStartsWithoutStaleRows(t *testing.T) {
	preloads, versions := replay(newTraffic(small, 1), true)
	for _, p := range preloads {
		for _, e := range p.Loaded {
			if e.Version != versions[e.ID] {
				t.Errorf("row %d has version %d, want %d", e.ID, e.Version, versions[e.ID])
			}
		}
	}
}

// A brokenCache responds to every read with the same row and error.
type brokenCache struct {
	cache
	row row
	err error
}

func (c brokenCache) getOrLoad(context.Context, int, loader) (row, error) { return c.row, c.err }

func TestWrongRowFailsTheRun(t *testing.T) {
	g := &generator{versions: make([]int, 2)}
	err := g.read(t.Context(), service{cache: brokenCache{}}, []int{0, 1})
	if err == nil || !strings.Contains(err.Error(), "got row 0") {
		t.Errorf("got %v, want an error about row 0", err)
	}
}

func TestErrorOfCacheReachesTheClient(t *testing.T) {
	server, addr, err := serve(service{cache: brokenCache{err: errors.New("no quorum")}}, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	client := &remoteTable{addr: addr}
	_, err = client.read(t.Context(), []int{1})
	if err == nil || !strings.Contains(err.Error(), "no quorum") {
		t.Errorf("got %v, want the cache's error", err)
	}
}

func TestCPUTimeIncludesTheRedisServer(t *testing.T) {
	redis, _ := system.Find("redis")
	reason := redis.SkipReason()
	if reason != "" {
		t.Skip(reason)
	}
	server, _, err := system.StartRedisServer(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	d := deployment{redis: server}
	cpu, err := d.cpu(t.Context())
	if cpu <= 0 || err != nil {
		t.Errorf("cpu() = %v, %v; want a positive time", cpu, err)
	}
}
