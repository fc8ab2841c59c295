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
					c.CheckOut(t.Context())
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
	for name, test := range map[string]struct {
		fault    func(*fakeNode, context.CancelFunc)
		takes    time.Duration
		checkIns int
	}{
		"healthy":     {func(*fakeNode, context.CancelFunc) {}, 0, 0},
		"an outage":   {func(n *fakeNode, _ context.CancelFunc) { n.outage = 1 }, 0, 1},
		"no response": {func(n *fakeNode, _ context.CancelFunc) { n.delay = time.Hour }, checkOutTimeout, 1},
		"canceled":    {func(_ *fakeNode, cancel context.CancelFunc) { cancel() }, 0, 1},
	} {
		run(t, func(t *testing.T, n *fakeNode, c *Client) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			n.locked(func() { test.fault(n, cancel) })
			advance(interval + tick) // a check-in may be under way
			start := time.Now()
			c.CheckOut(ctx)
			took := time.Since(start)
			c.CheckOut(t.Context()) // only the first call counts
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
