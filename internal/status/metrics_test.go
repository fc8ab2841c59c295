package status

import (
	"maps"
	"testing"

	"github.com/inelpandzic/imdgo/internal/status/catalog"
	"github.com/inelpandzic/imdgo/monitor"
)

func TestProblemsAreCountedByNameAndSeverity(t *testing.T) {
	samples := problemSamples([]monitor.Problem{
		catalog.New("replicas_diverged", "", ""),
		catalog.New("member_slow", "a", ""),
		catalog.New("member_slow", "b", ""),
		{Name: "certificate_expiring", Severe: true},
		{Name: "from_a_newer_release", Severe: true},
	})
	named, active := map[string]bool{}, map[string]float64{}
	for _, s := range samples {
		named[s.Labels[0].Value] = true
		if s.Value != 0 {
			active[s.Labels[0].Value+" "+s.Labels[1].Value] = s.Value
		}
	}
	want := map[string]float64{
		"replicas_diverged severe": 1, "member_slow warning": 2, "certificate_expiring severe": 1, "_other severe": 1,
	}
	if !maps.Equal(active, want) {
		t.Errorf("got the nonzero samples %v, want %v", active, want)
	}
	for name := range catalog.Kinds {
		if !named[name] {
			t.Errorf("%s has no sample", name)
		}
	}
}
