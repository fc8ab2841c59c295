package checkin

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
)

func TestEachCauseOfReloadsIsLoggedOnce(t *testing.T) {
	run(t, func(t *testing.T, n *fakeNode, _ *Client) {
		var log strings.Builder
		r := &Reporter{Node: n, Log: hclog.New(&hclog.LoggerOptions{Output: &log})}
		wantAfter := func(seconds, gaps, stalls int) {
			t.Helper()
			for range seconds {
				advance(tick)
				r.Report()
			}
			gotGaps := strings.Count(log.String(), "event=invalidation_gap member=a")
			gotStalls := strings.Count(log.String(), "event=check_in_overdue member=a")
			if gotGaps != gaps || r.Gaps() != uint64(gaps) || gotStalls != stalls {
				t.Fatalf("want %d gaps and %d stalls in the log:\n%s", gaps, stalls, &log)
			}
		}
		n.locked(func() { n.outage = 1 })
		wantAfter(60, 0, 0)
		n.locked(func() { n.outage = 0 })
		wantAfter(60, 0, 0)
		n.locked(func() { n.dropped++ })
		wantAfter(60, 1, 0)
		n.locked(func() { n.hasOutsider = true })
		wantAfter(60, 1, 0)
		n.locked(func() { n.hasOutsider = false })
		wantAfter(60, 1, 0)
		n.locked(func() { n.oldestAt = time.Now() })
		wantAfter(15, 1, 0)
		wantAfter(60, 1, 1)
	})
}
