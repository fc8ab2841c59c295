// Package checkin keeps one process's part of the evidence that no invalidation is missing; see
// docs/design/freshness.md. The evidence itself is replicated state of the metadata group: see [fsm.Coverage].
//   - A [Client] checks the process in while it runs, and out when it closes.
//   - [Watermarks] extends the evidence to the partitions that the process reads.
//   - A [Reporter] logs which member causes reloads.
//
// The check-in of a process that has vanished becomes a gap when the leader removes that process (see package
// registry), or when its successor checks in.
package checkin

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Suppose that node A invalidates tea at 12:00:03, but the removal is stuck in A's queue, because its partition has no
// leader. A could still check in. If it claimed the current time, B would conclude that it has missed nothing, and
// serve the old price for as long as the removal is stuck.
//
// So a check-in may claim only the time of the oldest pending invalidation. That adds nothing to A's check-in of
// 12:00:00, so A sends no more, as if it had crashed, and B reloads within a minute. A resumes once the removal is
// committed.

const (
	// interval is the cluster time between check-ins.
	interval = 5 * time.Second
	// checkInTimeout lets a check-in pass a long queue of writes. A node that is receiving a snapshot applies nothing,
	// so each of its check-ins takes this long. It must therefore be well below [fsm.GracePeriod].
	checkInTimeout = 10 * time.Second
	// tick is how often a process looks whether a check-in is due.
	tick = time.Second
	// firstTick replaces tick just after a start or a rejoin, because the node is not ready before its check-in.
	firstTick = 25 * time.Millisecond
)

// Node is this process's member of the metadata group.
type Node interface {
	// Do submits an operation to the metadata group, and waits until this node has applied it.
	Do(ctx context.Context, size int, encode forward.Encode) (forward.Outcome, error)
	// Coverage returns the check-ins and gaps in the local replica.
	Coverage() *fsm.Coverage
	// Process returns the identity of this process, which changes when the node rejoins its cluster.
	Process() command.Process
	// Cluster returns the ID of the node's cluster, or 0 if it has not joined one.
	Cluster() uint64
	// ClusterChanges returns how often the node has moved from one cluster to another.
	ClusterChanges() uint64
	// IsPredecessor reports whether this process has taken the place of another member.
	IsPredecessor(command.Process) bool
	// Time returns the cluster time, or false if it is unknown.
	Time() (int64, bool)
	// Outage returns a nonzero number while the metadata group has no reachable leader.
	Outage() uint64
	// CheckOutsiders reports whether a process runs outside the cluster, so that its invalidations do not arrive.
	CheckOutsiders() bool
	// GoneOutsiders returns how many such processes have gone without joining, as of the last CheckOutsiders. To a
	// closing node, all have gone.
	GoneOutsiders(isClosing bool) uint64
	// ReportsOutsider reports whether a member has stopped checking in because of such a process.
	ReportsOutsider(member string) bool
	// PrepareCheckIn is called before the first check-in under an identity, and StartServing after it.
	PrepareCheckIn(context.Context) error
	StartServing(command.Process)
	// AwaitChange sleeps for d, or until a first check-in may have become possible.
	AwaitChange(ctx context.Context, d time.Duration)
}

// Queue holds the invalidations of this process.
type Queue interface {
	// Pending returns the number of invalidations that may not be committed, and the age of the oldest.
	Pending() (n int, age time.Duration)
	// Dropped returns a number that increases when invalidations stop being pending without being committed, unless
	// their caller has received an error.
	Dropped() uint64
}

// errNotJoined means that the node cannot check in yet.
var errNotJoined = fmt.Errorf("%w: node is joining a cluster", errs.ErrNoLeader)

// A Client checks one process in and out. It is safe for concurrent use.
type Client struct {
	node  Node
	queue Queue
	log   hclog.Logger

	running   context.Context // canceled by the check-out
	stop      context.CancelFunc
	checkedIn atomic.Pointer[command.Process] // the identity in the last check-in that succeeded, or nil

	turn           wait.Mutex // held during a check-in; guards the fields below
	attempted      bool       // a check-in may be in the log
	cluster        uint64     // the cluster of the last check-in that succeeded
	clusterChanges uint64     // the value of [Node.ClusterChanges] that has been reported
	dropped        uint64     // the value of [Queue.Dropped] that has been reported
	goneOutsiders  uint64     // the value of [Node.GoneOutsiders] that has been reported
}

// NewClient returns a client that stops when closing is canceled. The caller must call Run.
func NewClient(closing context.Context, n Node, q Queue, log hclog.Logger) *Client {
	c := &Client{node: n, queue: q, log: log}
	c.running, c.stop = context.WithCancel(closing)
	return c
}

// Run checks in periodically, until the client stops. It calls onTick about once a second.
func (c *Client) Run(onTick func()) {
	start := time.Now() // of the wait for a first check-in
	var nextTick time.Time
	for c.running.Err() == nil {
		if c.node.Outage() == 0 {
			if err := c.CheckIn(c.running); err != nil && !errors.Is(err, errNotJoined) {
				c.log.Debug("failed to check in; retrying", "error", err)
			}
		}
		delay := wait.UntilNextTick(tick)
		if c.HasCheckedIn() {
			start = time.Now()
			if !start.Before(nextTick) {
				onTick()
				nextTick = start.Add(tick / 2)
			}
			delay = min(delay, c.untilNextInterval())
		} else {
			delay = min(delay, max(time.Since(start)/50, firstTick))
		}
		c.node.AwaitChange(c.running, delay)
	}
}

// untilNextInterval returns the time until the next check-in is due. That is the same moment on all nodes, whatever
// their wall clocks say, so their check-ins share a few log entries.
func (c *Client) untilNextInterval() time.Duration {
	now, _ := c.node.Time()
	return max(interval-time.Duration(now)%interval, time.Millisecond)
}

// HasCheckedIn reports whether the cluster has learned of this process under its current identity, so that it would
// notice its crash, and invalidations wait for it.
func (c *Client) HasCheckedIn() bool { return c.hasCheckedInAs(c.node.Process()) }

// HasEverCheckedIn is like HasCheckedIn, but also counts the previous identities of this process.
func (c *Client) HasEverCheckedIn() bool { return c.checkedIn.Load() != nil }

func (c *Client) hasCheckedInAs(p command.Process) bool {
	last := c.checkedIn.Load()
	return last != nil && *last == p
}

// CheckIn checks in, if that is due. It does nothing once the client has stopped.
func (c *Client) CheckIn(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, checkInTimeout)
	defer cancel()
	defer context.AfterFunc(c.running, cancel)()
	err := c.inTurn(ctx, func() error { return c.checkIn(ctx) })
	if c.running.Err() != nil {
		return nil
	}
	return err
}

func (c *Client) checkIn(ctx context.Context) error {
	claim, err := c.newClaim()
	if err != nil || c.running.Err() != nil {
		return err
	}
	// One check-in per interval is enough, once the cluster has a record of this process.
	recorded, ok := c.node.Coverage().CheckInOf(claim.Origin)
	isFirst := !c.hasCheckedInAs(claim.Process)
	isRecorded := !isFirst && ok && recorded.Process == claim.Process && c.cluster == claim.Cluster
	if isRecorded && !isLaterInterval(claim.Through, recorded.Through) {
		return nil
	}
	// Take the claim back to the oldest pending invalidation. It may then be no newer than the recorded one, and is not
	// sent. The queue is read after the time: otherwise an invalidation that was made between the two reads would count
	// as committed.
	_, age := c.queue.Pending()
	claim.Through = max(claim.Through-int64(age), 0)
	hasOutsider := c.node.CheckOutsiders()
	if hasOutsider { // its pending invalidations may have any age
		claim.Through = 0
	}
	if isRecorded && !isLaterInterval(claim.Through, recorded.Through) {
		return nil
	}
	if isFirst {
		if err := c.node.PrepareCheckIn(ctx); err != nil {
			return fmt.Errorf("checking in: %w", err)
		}
	}
	c.attempted = true
	if err := c.submitClaim(ctx, claim); err != nil {
		return err
	}
	if c.checkedIn.Load() == nil {
		if err := c.reportPredecessors(ctx); err != nil {
			return err
		}
	}
	c.cluster = claim.Cluster
	c.node.StartServing(claim.Process)
	c.checkedIn.Store(&claim.Process)
	return nil
}

// reportPredecessors turns the check-in of a crashed process, whose place this one has taken, into a gap. The leader
// would do that too, but seconds later. Until then, nothing would keep a load function on this node from building a
// page on a price that the predecessor failed to invalidate.
func (c *Client) reportPredecessors(ctx context.Context) error {
	for _, in := range c.node.Coverage().CheckIns {
		if !c.node.IsPredecessor(in.Process) {
			continue
		}
		if err := c.submitLoss(ctx, in.Process, command.ProcessVanished); err != nil {
			return err
		}
	}
	return nil
}

// isLaterInterval reports whether t lies in a later interval than previous.
func isLaterInterval(t, previous int64) bool { return t/int64(interval) > previous/int64(interval) }

// Stop stops the client without a check-out, as a crash does.
func (c *Client) Stop() { c.stop() }

// CheckOut stops the client, and tells the cluster that this process has lost no invalidation. None may be pending, or
// be made afterwards. It does nothing if the client has stopped.
func (c *Client) CheckOut(ctx context.Context) error {
	if c.running.Err() != nil {
		return nil
	}
	c.stop()
	return c.inTurn(ctx, func() error {
		if !c.attempted {
			return nil
		}
		claim, err := c.newClaim()
		if err != nil {
			return err
		}
		claim.Final = true
		c.node.CheckOutsiders() // one that has just joined leaves no gap
		return c.submitClaim(ctx, claim)
	})
}

func (c *Client) inTurn(ctx context.Context, f func() error) error {
	if err := c.turn.Lock(ctx); err != nil {
		return errs.WithCause(errs.ErrTimeout, err)
	}
	defer c.turn.Unlock()
	return f()
}

// newClaim returns a claim up to the current time. That time is fixed here, so however late the claim is applied, it
// covers no later invalidation.
func (c *Client) newClaim() (command.Claim, error) {
	claim := command.Claim{Process: c.node.Process(), Cluster: c.node.Cluster()}
	now, known := c.node.Time()
	if !known || claim.Cluster == 0 || claim.Member == "" {
		return claim, errNotJoined
	}
	claim.Through = now
	return claim, nil
}

// submitClaim submits a claim that no invalidation is missing. That is untrue if this process has dropped some, has
// made them in another cluster, or has seen an outsider go, so it first reports those losses as gaps.
func (c *Client) submitClaim(ctx context.Context, claim command.Claim) error {
	if err := c.reportLoss(ctx, command.ClusterChanged, c.node.ClusterChanges(), &c.clusterChanges); err != nil {
		return err
	}
	if err := c.reportLoss(ctx, command.InvalidationsDropped, c.queue.Dropped(), &c.dropped); err != nil {
		return err
	}
	// Outsiders have no reason of their own, because protocol version 1 rejects a log entry with an unknown one.
	gone := c.node.GoneOutsiders(claim.Final)
	if err := c.reportLoss(ctx, command.InvalidationsDropped, gone, &c.goneOutsiders); err != nil {
		return err
	}
	return c.submit(ctx, func(dst []byte, timeout uint64) []byte { return command.AppendCheckIn(dst, timeout, claim) })
}

// reportLoss reports a loss if its count differs from *reported, which it then updates.
func (c *Client) reportLoss(ctx context.Context, loss command.Loss, count uint64, reported *uint64) error {
	if count == *reported {
		return nil
	}
	err := c.submitLoss(ctx, c.node.Process(), loss)
	if err == nil {
		*reported = count
	}
	return err
}

func (c *Client) submitLoss(ctx context.Context, p command.Process, loss command.Loss) error {
	return c.submit(ctx, func(dst []byte, timeout uint64) []byte {
		return command.AppendReportLoss(dst, timeout, p, loss)
	})
}

func (c *Client) submit(ctx context.Context, encode forward.Encode) error {
	outcome, err := c.node.Do(ctx, 0, encode)
	if err != nil {
		return fmt.Errorf("checking in: %w", errs.NotSent(err))
	}
	if outcome.Code != command.Applied {
		return fmt.Errorf("checking in: %w: the cluster has too many processes", errs.ErrTooLarge)
	}
	return nil
}
