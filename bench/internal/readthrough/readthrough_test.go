package readthrough

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/system"
)

func simulate(t *testing.T, cache string, w Workload) Result {
	w.Cache = cache
	return Simulate(t, w)
}

func TestOnlyLocalCachesReturnStaleRows(t *testing.T) {
	w := Workload{Query: time.Millisecond, Rate: 1000, Duration: time.Second}
	otter := simulate(t, "otter", w)
	if otter.Stale == 0 || otter.Messages != 0 {
		t.Errorf("otter: %d stale reads and %d messages, want some and none", otter.Stale, otter.Messages)
	}
	imdgo := simulate(t, "imdgo", w)
	if imdgo.Stale != 0 || imdgo.Messages == 0 {
		t.Errorf("imdgo: %d stale reads and %d messages, want none and some", imdgo.Stale, imdgo.Messages)
	}
	if len(imdgo.Reads) != len(otter.Reads) || imdgo.Updates != otter.Updates {
		t.Error("the caches received different requests")
	}
}

// A local cache adds nothing to a query, so its results follow from the workload.
func TestFixedHits(t *testing.T) {
	r := simulate(t, "otter", Simulation(20*time.Millisecond, true))
	if got := r.QueriesPerThousand(); math.Abs(got-100) > 10 {
		t.Errorf("%.0f queries per 1,000 reads, want about 100", got)
	}
	want := time.Duration(r.Queries) * 20 * time.Millisecond / time.Duration(len(r.Reads))
	if got := r.MeanRead(); got != want {
		t.Errorf("MeanRead() = %v, want %v", got, want)
	}
	if got := r.RoundTripsPerMiss(); got != 0 {
		t.Errorf("RoundTripsPerMiss() = %v, want 0", got)
	}
}

func TestRoundTripsAreThoseOfMissesOnFollowers(t *testing.T) {
	const query = time.Millisecond
	r := Result{QueryTime: query, Reads: []Read{
		{Instance: 0, Latency: query},
		{Instance: 1, Latency: 0},
		{Instance: 1, Latency: query + roundTrip},
		{Instance: 2, Latency: query + 3*roundTrip},
	}}
	if got := r.RoundTripsPerMiss(); got != 2 {
		t.Errorf("RoundTripsPerMiss() = %v, want 2", got)
	}
}

// A brokenCache responds to every read with the same row and error.
type brokenCache struct {
	row row
	err error
}

func (c brokenCache) getOrLoad(context.Context, int, loader) (row, error) { return c.row, c.err }

func (brokenCache) invalidate(context.Context, int) error { return nil }

func TestWrongRowFailsTheRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := newDatabase(0)
		s := service{brokenCache{}, db}
		_, err := newGenerator(Workload{Rate: 1000}, db, []table{s, s, s}).run(t.Context(), time.Second)
		if err == nil || !strings.Contains(err.Error(), "got row 0") {
			t.Errorf("got %v, want an error about row 0", err)
		}
	})
}

func TestErrorOfCacheReachesTheClient(t *testing.T) {
	server := serve(service{brokenCache{err: errors.New("no quorum")}, newDatabase(0)})
	defer server.Close()
	_, err := newRemoteTable(server.URL).read(t.Context(), 1)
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
