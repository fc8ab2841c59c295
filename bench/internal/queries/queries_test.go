package queries

import (
	"testing"
	"time"
)

// With a single key, the number of queries follows from the workload: imdgo loads it once for the whole
// service, and otter once per instance.
func TestMeasure(t *testing.T) {
	for name, c := range map[string]struct {
		workload     Workload
		imdgo, otter int // expected number of queries
	}{
		"cold start": {Workload{TTL: time.Hour}, 1, 3},
		"warm":       {Workload{TTL: time.Hour, Warmup: 100}, 0, 0},
		"expiry":     {Workload{TTL: 2500 * time.Millisecond}, 3, 9},
		"restart":    {Workload{TTL: time.Hour, Preload: true, Stops: Rollout(3, 2*time.Second, false)}, 0, 3},
	} {
		for cache, want := range map[string]int{"imdgo": c.imdgo, "otter": c.otter} {
			t.Run(name+"/"+cache, func(t *testing.T) {
				w := c.workload
				w.Cache, w.Instances, w.Keys, w.ValueSize, w.Memory, w.Requests = cache, 3, 1, 100, 32<<20, 6000
				w.Rate = 1000
				if got, err := Measure(t, w); err != nil || got.Total() != want {
					t.Errorf("%v queries, %v; want %v", got.Total(), err, want)
				}
			})
		}
	}
}

func TestMemoryLimitsBothCaches(t *testing.T) {
	for _, cache := range Caches {
		w := Workload{Cache: cache, Instances: 1, Keys: 1000, ValueSize: 10_000, Memory: 4 << 20, TTL: time.Hour,
			Rate: 1000, Preload: true, Requests: 1000}
		if got, err := Measure(t, w); err != nil || got.Total() < 50 {
			t.Errorf("%s: got %v queries per 1,000 requests, %v; want at least 50", cache, got.Total(), err)
		}
	}
}

func TestUnknownCache(t *testing.T) {
	if _, err := Measure(t, Workload{Cache: "oracle", Instances: 1, Keys: 1}); err == nil {
		t.Error("Measure with an unknown cache succeeded, want an error")
	}
}
