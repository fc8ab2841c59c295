package checkin

import (
	"context"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

func TestProcessChecksInOncePerInterval(t *testing.T) {
	run(t, func(t *testing.T, n *fakeNode, c *Client) {
		advance(12*interval + tick)
		if got := read(n, &n.index); got != 13 || !c.HasCheckedIn() {
			t.Errorf("%d operations, want 13", got)
		}
		n.wantAge(n.Coverage().Through, tick)
	})
}

func TestCheckInStopsAtTheOldestPendingInvalidation(t *testing.T) {
	run(t, func(t *testing.T, n *fakeNode, _ *Client) {
		advance(tick)
		n.locked(func() { n.oldestAt = time.Now() })
		advance(time.Minute)
		n.wantAge(n.Coverage().Through, time.Minute+tick)
		n.locked(func() { n.oldestAt = time.Time{} })
		advance(tick)
		n.wantAge(n.Coverage().Through, 0)
	})
}

func TestOutsiderStopsCheckIns(t *testing.T) {
	for _, hasJoined := range []bool{false, true} {
		run(t, func(t *testing.T, n *fakeNode, _ *Client) {
			checkedIn := n.Coverage().Through
			n.locked(func() { n.hasOutsider = true })
			advance(time.Minute)
			n.wantAge(n.Coverage().Through, time.Minute)
			n.locked(func() {
				n.hasOutsider = false
				if !hasJoined {
					n.goneOutsiders++
				}
			})
			advance(time.Minute)
			n.wantAge(n.Coverage().Through, 0)
			gaps := n.Coverage().Gaps
			if hasJoined && len(gaps) > 0 {
				t.Errorf("an outsider that has joined leaves the gaps %+v, want none", gaps)
			}
			if !hasJoined && (len(gaps) != 1 || gaps[0].Start != checkedIn) {
				t.Errorf("the gaps are %+v, want one from %d", gaps, checkedIn)
			}
		})
	}
}

// A node that rejoins must check in to serve, but that check-in must not vouch for the outsider.
func TestCheckInAfterRejoinClaimsNothingOfOutsider(t *testing.T) {
	run(t, func(t *testing.T, n *fakeNode, c *Client) {
		n.locked(func() { n.hasOutsider = true })
		advance(time.Minute)
		c.checkedIn.Store(&command.Process{Member: "previous", Origin: 1})
		advance(tick)
		if !c.HasCheckedIn() {
			t.Error("the node has not checked in")
		}
		n.wantAge(n.Coverage().Through, time.Minute+tick)
	})
}

// An invalidation that is made while the check-in is on its way may still be pending when that is applied.
func TestDelayedCheckInClaimsOnlyUntilItWasSent(t *testing.T) {
	run(t, func(t *testing.T, n *fakeNode, _ *Client) {
		const delay = 3 * time.Second
		n.locked(func() { n.delay = delay })
		advance(interval + delay)
		n.wantAge(n.Coverage().Through, delay)
	})
}

func TestLossIsReportedOnceBeforeTheNextClaim(t *testing.T) {
	for loss, cause := range map[command.Loss]func(*fakeNode){
		command.ClusterChanged:       func(n *fakeNode) { n.changes++ },
		command.InvalidationsDropped: func(n *fakeNode) { n.dropped++ },
	} {
		for _, closes := range []bool{false, true} {
			run(t, func(t *testing.T, n *fakeNode, c *Client) {
				checkedIn := n.Coverage().Through
				advance(tick)
				n.locked(func() { cause(n) })
				if closes {
					if err := c.CheckOut(t.Context()); err != nil {
						t.Error(err)
					}
				}
				advance(time.Minute)
				if gaps := n.Coverage().Gaps; len(gaps) != 1 || gaps[0].Loss != loss || gaps[0].Start != checkedIn {
					t.Errorf("the gaps are %+v, want one for loss %d from %d", gaps, loss, checkedIn)
				}
			})
		}
	}
}

func TestCheckOut(t *testing.T) {
	const timeout = 10 * time.Second
	for name, test := range map[string]struct {
		fault    func(*fakeNode)
		takes    time.Duration
		checkIns int
	}{
		"healthy":        {func(*fakeNode) {}, 0, 0},
		"a short outage": {func(n *fakeNode) { n.outage, n.delay = 1, 3*time.Second }, 3 * time.Second, 0},
		"no response":    {func(n *fakeNode) { n.delay = time.Hour }, timeout, 1},
		"no cluster":     {func(n *fakeNode) { n.cluster = 0 }, 0, 1},
	} {
		run(t, func(t *testing.T, n *fakeNode, c *Client) {
			n.locked(func() { test.fault(n) })
			advance(interval + tick) // a check-in may be under way
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			start := time.Now()
			if err := c.CheckOut(ctx); (err == nil) != (test.checkIns == 0) {
				t.Errorf("%s: CheckOut = %v", name, err)
			}
			took := time.Since(start)
			if err := c.CheckOut(t.Context()); err != nil { // only the first call counts
				t.Error(err)
			}
			advance(time.Minute)
			if err := c.CheckIn(t.Context()); err != nil {
				t.Error(err)
			}
			if got := len(n.Coverage().CheckIns); got != test.checkIns || took != test.takes {
				t.Errorf("%s: %d check-ins after %v, want %d after %v", name, got, took, test.checkIns, test.takes)
			}
		})
	}
}
