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

// Every key is read every few seconds, and none expires, so the incident causes all queries.
func TestPriceOfIncidents(t *testing.T) {
	const keys = 100
	for _, c := range []struct {
		name     string
		cache    string
		stops    []Stop
		min, max int // queries per key
		maxPeak  int // queries per second
	}{
		{"undisturbed", "imdgo", nil, 0, 0, 0},
		{"rollout", "imdgo", Rollout(3, 10*time.Second, false), 0, 0, 0},
		{"deploy", "imdgo", Deploy(3, 10*time.Second, Release{Number: 1}), 1, 1, keys / 8},
		{"crash", "imdgo", []Stop{{Down: time.Second, Crash: true}}, 1, 1, keys / 8},
		{"death", "imdgo", []Stop{{Down: time.Hour, Crash: true}}, 1, 2, keys / 8},
		{"crash", "otter", []Stop{{Down: time.Second, Crash: true}}, 1, 1, keys},
		{"death", "otter", []Stop{{Down: time.Hour, Crash: true}}, 0, 0, 0},
	} {
		t.Run(c.name+"/"+c.cache, func(t *testing.T) {
			got, err := Measure(t, Workload{Cache: c.cache, Instances: 3, Keys: keys, ValueSize: 100, Memory: 32 << 20,
				TTL: 1000 * time.Hour, Rate: 200, Preload: true, Aged: true, Requests: 200 * 180, Stops: c.stops})
			if err != nil {
				t.Fatal(err)
			}
			if total := got.Total(); total < c.min*keys || total > c.max*keys {
				t.Errorf("%d queries, want %d to %d", total, c.min*keys, c.max*keys)
			}
			if got.Peak() > c.maxPeak {
				t.Errorf("%d queries in one second, want at most %d", got.Peak(), c.maxPeak)
			}
		})
	}
}

// The first release is faulty, and its last instance stops after 20 s.
func TestWrongReadsEndAfterDeploy(t *testing.T) {
	const rate = 50
	for cache, seconds := range map[string]struct{ min, max int }{"imdgo": {40, 80}, "otter": {8, 12}} {
		got, err := Measure(t, Workload{Cache: cache, Instances: 3, Keys: 100, ValueSize: 100, Memory: 32 << 20,
			TTL: 1000 * time.Hour, Rate: rate, Preload: true, Aged: true, Requests: rate * 120,
			Release: Release{IsFaulty: true}, Stops: Deploy(3, 10*time.Second, Release{Number: 1})})
		if err != nil || got.WrongReads < seconds.min*rate || got.WrongReads > seconds.max*rate {
			t.Errorf("%s: %d wrong reads, %v; want those of %d to %d s", cache, got.WrongReads, err, seconds.min,
				seconds.max)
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
