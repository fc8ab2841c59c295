package kv

import (
	"context"
	"errors"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/kv/checkin"
)

// This file connects package checkin to the node.

// checkInRetryInterval is the delay before WaitReady repeats a check-in that has failed.
const checkInRetryInterval = 25 * time.Millisecond

// maxCheckInWait is how long a call that has succeeded on a starting node waits for the node's check-in.
const maxCheckInWait = time.Second

var errNotCheckedIn = errors.New("node has not checked in with its cluster yet")

func (eng *Engine) startCheckIns() {
	eng.checkIns = checkin.NewClient(eng.closing, eng.node, eng.invalidations, eng.Log)
	eng.reloads = checkin.Reporter{Node: eng.node, Log: eng.Log}
	// The only voter has replayed its data directory by now, and its program need not call WaitReady.
	if eng.node.Readiness.Readable() == nil {
		_ = eng.checkIns.CheckIn(eng.closing) // Run retries it
	}
	eng.Go(func() { eng.checkIns.Run(eng.reloads.Report) })
	eng.startWatchingReleases()
}

// CheckIn checks in without waiting for the next tick, if that is due and the node reaches a leader.
func (eng *Engine) CheckIn(ctx context.Context) error {
	if eng.checkIns == nil || eng.node.Outage() != 0 {
		return nil
	}
	return eng.checkIns.CheckIn(ctx)
}

// ensureServing follows a write, or a read that has waited for the leader, because Get must reflect what their caller
// has seen. So a starting node checks in now. If that fails, it serves anyway, but is not readable.
func (eng *Engine) ensureServing(ctx context.Context) {
	if eng.node.IsServing() {
		return
	}
	defer eng.node.StartServing(eng.node.Process())
	ctx, cancel := context.WithTimeout(forward.WithOptional(ctx, false), maxCheckInWait)
	defer cancel()
	if _, known := eng.node.AwaitTime(ctx); known {
		_ = eng.CheckIn(ctx) // the client retries it
	}
}

// awaitsCheckIn reports whether this node must check in before it is readable. One that has recovered its cluster, and
// then reaches no leader, stays readable like any member that is cut off.
func (eng *Engine) awaitsCheckIn() bool {
	if eng.checkIns == nil || eng.checkIns.HasCheckedIn() {
		return false
	}
	hasRecovered := eng.node.IsServing() && eng.checkIns.HasEverCheckedIn()
	return !hasRecovered || eng.node.Outage() == 0
}

// checkOut checks this process out. A failure loses nothing, so it is not an error of Close.
func (eng *Engine) checkOut(ctx context.Context) {
	if eng.checkIns == nil {
		return
	}
	eng.node.StopServing()
	if err := eng.node.WhileQuorumPossible(ctx, eng.checkIns.CheckOut); err != nil {
		eng.Log.Warn("closing without a check-out; the cluster may treat this as a crash, and reload the keys in use",
			"event", "check_out_failed", "error", err)
	}
}

// ApplyCheckIns waits until the check-ins that all nodes have made so far count on this one, if it reaches a leader.
func (eng *Engine) ApplyCheckIns(ctx context.Context) error {
	if eng.node.Outage() != 0 {
		return nil
	}
	if err := eng.node.Reads.Barrier(ctx); err != nil {
		return err
	}
	eng.watermarks.Renew(ctx)
	return nil
}

// CheckInAge returns the age of the oldest check-in in the local replica, or 0 if there is none.
func (eng *Engine) CheckInAge() time.Duration {
	c := eng.node.Coverage()
	if len(c.CheckIns) == 0 {
		return 0
	}
	return max(-eng.node.Remaining(c.Through), 0)
}

// Gaps returns the number of periods in which, as this process has seen, invalidations may have been lost.
func (eng *Engine) Gaps() uint64 { return eng.reloads.Gaps() }
