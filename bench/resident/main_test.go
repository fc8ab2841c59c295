package main

import (
	"os"
	"runtime"
	"testing"
	"time"
)

func TestMain(m *testing.M) {
	serveIfChild()
	os.Exit(m.Run())
}

// A service of 40 % and the default budget need the soft limit to fit into their container.
func TestSoftLimitKeepsTheServiceWithinItsContainer(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs /proc")
	}
	s := scenario{Container: 256 * mib, Heap: 102 * mib, Percent: 20}
	for _, hasSoftLimit := range []bool{false, true} {
		r, err := measure(t.Context(), variant{s, hasSoftLimit}, 3*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		fits := r.peak <= float64(s.Container)
		if fits != hasSoftLimit || r.entries < 30_000 {
			t.Errorf("with a soft limit: %v; got a peak of %.0f MiB with %.0f entries", hasSoftLimit, r.peak/mib,
				r.entries)
		}
	}
}
