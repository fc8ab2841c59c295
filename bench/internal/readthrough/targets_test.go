package readthrough

import (
	"testing"
	"time"
)

func TestImdgoReadsFasterThanLocalCaches(t *testing.T) {
	w := Simulation(time.Millisecond, false)
	imdgo := simulate(t, "imdgo", w)
	otter := simulate(t, "otter", w)
	if imdgo.MeanRead() > otter.MeanRead()*9/10 {
		t.Errorf("mean read = %v, want at most 0.9 times otter's %v", imdgo.MeanRead(), otter.MeanRead())
	}
	// The number of queries varies with the random keys, and its ratio to otter's hardly does.
	limit := min(380, 0.81*otter.QueriesPerThousand())
	if got := imdgo.QueriesPerThousand(); got > limit {
		t.Errorf("%.0f queries per 1,000 reads, want at most %.0f", got, limit)
	}
	if imdgo.Stale != 0 {
		t.Errorf("%d stale reads, want none", imdgo.Stale)
	}
}

// queuing is the share of a round trip that a miss may wait, on average, behind other messages.
const queuing = 0.1

func TestQuickMissWaitsForNoOtherInstance(t *testing.T) {
	r := simulate(t, "imdgo", Simulation(time.Millisecond, true))
	if got := r.RoundTripsPerMiss(); got > queuing {
		t.Errorf("%.2f round trips per miss, want 0", got)
	}
	if got := r.MessagesPerRequest(); got > 0.45 {
		t.Errorf("%.2f messages per request, want at most 0.45", got)
	}
}

func TestSlowMissWaitsOnlyForItsLease(t *testing.T) {
	r := simulate(t, "imdgo", Simulation(20*time.Millisecond, true))
	if got := r.RoundTripsPerMiss(); got < 1-queuing || got > 1+queuing {
		t.Errorf("%.2f round trips per miss, want 1", got)
	}
}
