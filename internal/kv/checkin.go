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

func (s *Engine) startCheckIns() {
	s.checkIns = checkin.NewClient(s.closing, s.node, s.invalidations, s.Log)
	s.reloads = checkin.Reporter{Node: s.node, Log: s.Log}
	// The only voter has replayed its data directory by now, and its program need not call WaitReady.
	if s.node.Readiness.Readable() == nil {
		_ = s.checkIns.CheckIn(s.closing) // Run retries it
	}
	s.Go(func() { s.checkIns.Run(s.reloads.Report) })
	s.startWatchingReleases()
}

// CheckIn checks in without waiting for the next tick, if that is due and the node reaches a leader.
func (s *Engine) CheckIn(ctx context.Context) error {
	if s.checkIns == nil || s.node.Outage() != 0 {
		return nil
	}
	return s.checkIns.CheckIn(ctx)
}

// ensureServing follows a write, or a read that has waited for the leader, because Get must reflect what their caller
// has seen. So a starting node checks in now. If that fails, it serves anyway, but is not readable.
func (s *Engine) ensureServing(ctx context.Context) {
	if s.node.IsServing() {
		return
	}
	defer s.node.StartServing(s.node.Process())
	ctx, cancel := context.WithTimeout(forward.WithOptional(ctx, false), maxCheckInWait)
	defer cancel()
	if _, known := s.node.AwaitTime(ctx); known {
		_ = s.CheckIn(ctx) // the client retries it
	}
}

// awaitsCheckIn reports whether this node must check in before it is readable. One that has recovered its cluster, and
// then reaches no leader, stays readable like any member that is cut off.
func (s *Engine) awaitsCheckIn() bool {
	if s.checkIns == nil || s.checkIns.HasCheckedIn() {
		return false
	}
	hasRecovered := s.node.IsServing() && s.checkIns.HasEverCheckedIn()
	return !hasRecovered || s.node.Outage() == 0
}

// checkOut checks this process out. A failure loses nothing, so it is not an error of Close.
func (s *Engine) checkOut(ctx context.Context) {
	if s.checkIns == nil {
		return
	}
	s.node.StopServing()
	if err := s.node.WhileQuorumPossible(ctx, s.checkIns.CheckOut); err != nil {
		s.Log.Warn("closing without a check-out; the cluster may treat this as a crash, and reload the keys in use",
			"event", "check_out_failed", "error", err)
	}
}

// ApplyCheckIns waits until the check-ins that all nodes have made so far count on this one, if it reaches a leader.
func (s *Engine) ApplyCheckIns(ctx context.Context) error {
	if s.node.Outage() != 0 {
		return nil
	}
	if err := s.node.Reads.Barrier(ctx); err != nil {
		return err
	}
	s.watermarks.Renew(ctx)
	return nil
}

// CheckInAge returns the age of the oldest check-in in the local replica, or 0 if there is none.
func (s *Engine) CheckInAge() time.Duration {
	c := s.node.Coverage()
	if len(c.CheckIns) == 0 {
		return 0
	}
	return max(-s.node.Remaining(c.Through), 0)
}

// Gaps returns the number of periods in which, as this process has seen, invalidations may have been lost.
func (s *Engine) Gaps() uint64 { return s.reloads.Gaps() }
