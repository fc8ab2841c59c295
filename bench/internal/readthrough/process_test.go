package readthrough

import (
	"context"
	"log"
	"os"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/system"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// instanceEnv is set in the processes that the tests start.
const instanceEnv = "IMDGO_READTHROUGH_INSTANCE"

func TestMain(m *testing.M) {
	if os.Getenv(instanceEnv) == "" {
		os.Exit(m.Run())
	}
	if err := subprocess.Serve(context.Background(), new(Host)); err != nil {
		log.Fatal(err)
	}
}

// newMeasurement returns a short measurement with hot updates, and skips the test if the cache cannot run.
func newMeasurement(t *testing.T, cache string, d time.Duration) Measurement {
	kind, _ := Find(cache)
	redis, _ := system.Find("redis")
	if reason := redis.SkipReason(); kind.NeedsRedis && reason != "" {
		t.Skip(reason)
	}
	t.Setenv(instanceEnv, "1")
	return Measurement{Workload: FaultWorkload, Cache: cache, Duration: d}
}

// This test fails if imdgo's Invalidate stops working, and if the benchmark could not notice that.
func TestOnlyAWorkingInvalidationAvoidsStaleReads(t *testing.T) {
	for cache, isStale := range map[string]bool{"imdgo": false, "imdgo-no-invalidation": true, "otter": true} {
		t.Run(cache, func(t *testing.T) {
			m := newMeasurement(t, cache, time.Second)
			m.Workload = Workloads[0]
			m.Workload.Delay = 0
			r, err := Measure(t.Context(), m)
			if err != nil {
				t.Fatal(err)
			}
			if (r.Stale > 0) != isStale || len(r.UpdateLatencies) == 0 {
				t.Errorf("%d of %d reads were stale after %d updates", r.Stale, r.Reads, len(r.UpdateLatencies))
			}
		})
	}
}

// Neither cache repairs a lost invalidation within seconds. Both recover from the other faults.
func TestOnlyALostInvalidationOutlastsAShortRun(t *testing.T) {
	for _, cache := range []string{"imdgo", "otter-pubsub"} {
		t.Run(cache, func(t *testing.T) {
			results, err := MeasureFaults(t.Context(), newMeasurement(t, cache, 6*time.Second))
			if err != nil {
				t.Fatal(err)
			}
			if r := results[WriterKilled]; !r.IsStillStale || r.LongestStale < 3*time.Second {
				t.Errorf("after a lost invalidation, rows were stale for only %v", r.LongestStale)
			}
			for _, fault := range []Fault{NoFault, CoordinatorKilled, InstanceAdded} {
				if r := results[fault]; r.Reads == 0 || r.LongestStale > 4*time.Second {
					t.Errorf("%s: %d reads, stale for up to %v", fault, r.Reads, r.LongestStale)
				}
			}
		})
	}
}
