package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// This file implements leadership transfer (Raft thesis, section 3.10) without using hashicorp/raft's
// LeadershipTransfer. That method rejects all writes, even in later terms, until one of its goroutines has
// finished, and that goroutine can block forever if the target lags (hashicorp/raft#696).

const (
	// barrierTimeout is how long Raft may take to accept a barrier.
	barrierTimeout = time.Second
	// transferStepTimeout bounds each of two steps of a leadership transfer: waiting for a voter to catch
	// up, and waiting for that voter to be elected.
	transferStepTimeout = time.Second
	// transferFlushTimeout bounds how long a leadership transfer, after pausing writes, waits for the log
	// entries still in flight. On a slow disk, storing them can take several consecutive disk writes.
	transferFlushTimeout = 2 * time.Second
)

var (
	// ErrTransferAttempted means that a leadership transfer to each of the given voters has already
	// failed in the current term.
	ErrTransferAttempted = errors.New("leadership transfer to this voter already failed in this term")

	errVotersLagging = errors.New("no eligible voter has caught up with the leader")
	errStepTimeout   = errors.New("leadership transfer timed out")
)

// Leadership controls the appends to a leader's log, and ends the leadership: by a transfer on request, or when the
// leader has stalled; see watchStalls.
type Leadership struct {
	replica *Replica

	gate     logGate
	attempts transferAttempts
	stalls   stallDetector // used only by watchStalls
}

// A logGate can block appends to the leader's log. Every request that would append an entry passes through
// it. A leadership transfer closes the gate, because the target can win the election only if its log is
// complete. So does the end of an epoch, for the voters of the next.
type logGate struct {
	closed   atomic.Bool   // a leadership transfer is in progress, or the epoch is being sealed
	inFlight atomic.Int32  // number of requests that are waiting for Raft
	requests atomic.Uint64 // total number of requests, including rejected ones
}

// submit passes a request to Raft and waits for the result, unless the gate is closed.
func (l *Leadership) submit(request func() raft.Future) error {
	l.gate.requests.Add(1)
	l.gate.inFlight.Add(1) // before checking closed, so that a transfer cannot overlook this request
	defer l.replica.changed.Broadcast()
	defer l.gate.inFlight.Add(-1)
	if l.gate.closed.Load() {
		return raft.ErrLeadershipTransferInProgress
	}
	return request().Error()
}

// hasWholeLog reports whether member has acknowledged the whole log. The gate must be closed. Raft's last index omits
// an entry that is still being written to disk, so the requests in flight must complete first.
func (l *Leadership) hasWholeLog(member transport.NodeID) bool {
	return l.gate.inFlight.Load() == 0 && l.replica.MatchIndex(member) >= l.replica.raft.LastIndex()
}

// finishLog rejects all further appends. It then waits until the given followers have the whole log, this node no
// longer leads, or ctx is done.
func (l *Leadership) finishLog(ctx context.Context, followers []transport.NodeID) {
	r := l.replica
	l.gate.closed.Store(true)
	for _, id := range followers {
		if id != r.ID() {
			r.changed.Await(ctx, func() bool { return !r.IsLeader() || l.hasWholeLog(id) })
		}
	}
}

// triggerReplication appends a barrier in the background, which makes Raft replicate immediately. That is needed when a
// replication pipeline to a follower opens, to learn the follower's match index. It is also needed when a
// pipeline closes, because Raft does not resend in-flight requests until the next append or a timeout, and
// a batch may be waiting for them.
func (l *Leadership) triggerReplication() {
	l.replica.life.calls.Go(func() {
		_ = l.submit(func() raft.Future { return l.replica.raft.Barrier(barrierTimeout) }) // the result is irrelevant
	})
}

// transferAttempts records the targets of the leadership transfers of one term.
type transferAttempts struct {
	mu      sync.Mutex // guards the fields below
	term    uint64
	targets []transport.NodeID
}

// untried returns the voters to which no leadership transfer was attempted in term.
func (a *transferAttempts) untried(term uint64, voters []transport.NodeID) []transport.NodeID {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(voters), func(id transport.NodeID) bool {
		return a.term == term && slices.Contains(a.targets, id)
	})
}

// add records an attempt. It returns false if one was already recorded for this target and term.
func (a *transferAttempts) add(term uint64, target transport.NodeID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.term != term {
		a.term = term
		a.targets = nil
	}
	if slices.Contains(a.targets, target) {
		return false
	}
	a.targets = append(a.targets, target)
	return true
}

// Transfer transfers the leadership to the first of the voters that has caught up, and returns
// when this node no longer leads. Writes continue while it waits for such a voter, but pause during the
// transfer itself. To limit those pauses, each voter is tried only once per term; once all have been tried,
// the error is [ErrTransferAttempted]. An attempt that has started continues if ctx expires.
func (l *Leadership) Transfer(ctx context.Context, voters ...transport.NodeID) error {
	r := l.replica
	term := r.currentTerm()
	last := r.raft.LastIndex()
	voters = l.attempts.untried(term, voters)
	if len(voters) == 0 {
		if l.gate.closed.Load() {
			return raft.ErrLeadershipTransferInProgress
		}
		return ErrTransferAttempted
	}
	isCaughtUp := func(id transport.NodeID) bool { return r.MatchIndex(id) >= last }
	var i int
	err := l.awaitStep(ctx, term, transferStepTimeout, func() bool {
		i = slices.IndexFunc(voters, isCaughtUp)
		return i >= 0
	})
	if errors.Is(err, errStepTimeout) {
		return errVotersLagging
	}
	if err != nil {
		return err
	}
	result := make(chan error, 1)
	r.life.calls.Go(func() { result <- l.transfer(term, voters[i]) })
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-r.life.ctx.Done():
		return r.life.ctx.Err()
	}
}

// Resign is like [Leadership.Transfer], for a node that must stop leading. The caller retries after
// an error. If a leadership transfer has already failed for every voter that has caught up, Resign steps
// down, so that a regular election chooses the next leader.
func (l *Leadership) Resign(ctx context.Context, voters []transport.NodeID) error {
	r := l.replica
	last := r.raft.LastIndex()
	err := l.Transfer(ctx, voters...)
	caughtUp := slices.ContainsFunc(voters, func(id transport.NodeID) bool { return r.MatchIndex(id) >= last })
	switch {
	case !r.IsLeader():
		return nil
	case errors.Is(err, ErrTransferAttempted), errors.Is(err, errVotersLagging) && caughtUp:
		return r.StepDown(ctx)
	}
	return err
}

// transfer pauses writes, waits until the target holds the complete log, and tells it to campaign.
func (l *Leadership) transfer(term uint64, to transport.NodeID) error {
	r := l.replica
	if !l.gate.closed.CompareAndSwap(false, true) {
		return raft.ErrLeadershipTransferInProgress
	}
	defer l.gate.closed.Store(false)
	first := l.attempts.add(term, to)
	if !first {
		return ErrTransferAttempted
	}
	err := l.awaitStep(r.life.ctx, term, transferFlushTimeout, func() bool { return l.hasWholeLog(to) })
	if err != nil {
		return fmt.Errorf("replicating the last entries to %s: %w", to, err)
	}
	if !r.Servers().IsVoter(to) { // Raft would let a removed or demoted target campaign
		return fmt.Errorf("%s is no longer a voter", to)
	}
	return l.nominate(r.life.ctx, term, to)
}

// nominate tells voter to campaign immediately, and waits until this node is no longer the leader of term.
func (l *Leadership) nominate(ctx context.Context, term uint64, voter transport.NodeID) error {
	err := l.replica.rpc.RequestCampaign(ctx, voter, term)
	if err == nil {
		err = l.awaitStep(ctx, term, transferStepTimeout, func() bool { return false })
	}
	if !l.replica.isLeaderOf(term) {
		return nil
	}
	return fmt.Errorf("starting an election on %s: %w", voter, err)
}

// awaitStep waits until done returns true. It fails after timeout, or once this node is no longer the
// leader of term. done may depend only on what [Replica.changed] announces.
func (l *Leadership) awaitStep(ctx context.Context, term uint64, timeout time.Duration, done func() bool) error {
	stepCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		changed := l.replica.changed.Next()
		switch {
		case !l.replica.isLeaderOf(term):
			return raft.ErrNotLeader
		case done():
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case stepCtx.Err() != nil:
			return errStepTimeout
		}
		select {
		case <-changed:
		case <-stepCtx.Done():
		}
	}
}

const (
	// stallCheckInterval is how often a leader checks its own progress.
	stallCheckInterval = time.Second
	// minStallChecks is the number of consecutive checks without progress after which a leader steps down.
	// Checks are counted instead of elapsed time, so that a leader does not step down merely because its
	// process was suspended or starved of CPU.
	minStallChecks = 5
	// maxStallChecks is the upper bound of [stallDetector.maxChecks], which starts at minStallChecks and
	// doubles after each stall.
	maxStallChecks = 8 * minStallChecks
)

// leaderSample is the state of a leader at one check.
type leaderSample struct {
	last, committed, applied uint64 // last log index, commit index and last applied index
	// invalidations counts the cache entries removed by tag invalidation. It shows progress within a single
	// log entry, which can take seconds if it removes millions of them.
	invalidations uint64
	// replicationProgress is an opaque counter. It changes whenever a voter acknowledges more log entries,
	// or receives more bytes of a snapshot or of a large log entry.
	replicationProgress uint64
	appendRequests      uint64 // number of attempts to append to the log; see [logGate]
	hasPendingWrites    bool   // requests are queued or in flight
}

// isStalledSince reports whether the leader has work, but has made no progress since the previous check.
func (s leaderSample) isStalledSince(previous leaderSample) bool {
	if s.committed != previous.committed || s.applied != previous.applied {
		return false
	}
	if s.invalidations != previous.invalidations {
		return false // it is applying one long entry
	}
	if s.last > s.committed { // it is waiting for the voters
		return s.replicationProgress == previous.replicationProgress
	}
	return s.hasPendingWrites || s.appendRequests != previous.appendRequests
}

// stallDetector decides whether a leader is busy but makes no progress.
type stallDetector struct {
	previous       leaderSample
	stalledChecks  int    // consecutive checks without progress
	maxChecks      int    // number of such checks after which the leader steps down
	lastStallIndex uint64 // the commit index at the last stall
}

// reset restarts the count of checks without progress, with s as the baseline.
func (d *stallDetector) reset(s leaderSample) {
	d.previous = s
	d.stalledChecks = 0
	d.maxChecks = max(d.maxChecks, minStallChecks)
}

// observe records a sample, and reports whether the leader has stalled and must step down. Each stall
// doubles the number of checks allowed, until the commit index advances. Otherwise, an operation that is
// slow but shows no progress would be interrupted in every term, and never finish.
func (d *stallDetector) observe(s leaderSample) bool {
	previous := d.previous
	d.previous = s
	if s.committed != d.lastStallIndex {
		d.maxChecks = minStallChecks
	}
	if !s.isStalledSince(previous) {
		d.stalledChecks = 0
		return false
	}
	d.stalledChecks++
	if d.stalledChecks < d.maxChecks {
		return false
	}
	d.lastStallIndex = s.committed
	d.maxChecks = min(2*d.maxChecks, maxStallChecks)
	return true
}

// watchStalls makes this leader step down if it cannot commit, whatever the cause. Raft only checks
// that a quorum responds to heartbeats, which need neither a disk nor the state machine.
func (l *Leadership) watchStalls(ctx context.Context) {
	r := l.replica
	term := r.currentTerm()
	l.stalls.reset(l.sample())
	for {
		wait.Sleep(ctx, wait.UntilNextTick(stallCheckInterval))
		if ctx.Err() != nil {
			return
		}
		s := l.sample()
		if !r.isLeaderOf(term) {
			term = r.currentTerm()
			l.stalls.reset(s)
			continue
		}
		stalled := l.stalls.observe(s)
		if stalled && !r.IsOnlyVoter() {
			r.logger.Warn("leader cannot commit; stepping down", "event", "leader_stalled",
				"group", r.Number(), "term", term, "last_index", s.last, "commit_index", s.committed)
			l.forceStepDown(ctx, term)
			l.stalls.reset(l.sample())
		}
	}
}

// sample returns the leader's current progress. It takes no lock that a blocked disk or state machine could
// hold.
func (l *Leadership) sample() leaderSample {
	r := l.replica
	s := leaderSample{
		committed:        r.raft.CommitIndex(),
		last:             r.raft.LastIndex(),
		applied:          r.fsm.lastApplied.Load(),
		invalidations:    r.State().Invalidations(),
		appendRequests:   l.gate.requests.Load(),
		hasPendingWrites: l.gate.inFlight.Load() > 0 || r.Proposer.Queued() > 0,
	}
	if s.last > s.committed {
		for _, v := range l.otherVoters() {
			s.replicationProgress += r.MatchIndex(v) + r.rpc.SendProgress(v)
		}
	}
	return s
}

// forceStepDown gives up the leadership of term. It first tells the voter with the longest log to campaign,
// which works even while the local Raft main loop is blocked on the disk. If that fails, it calls StepDown,
// which needs the main loop, and then tries the next voter.
func (l *Leadership) forceStepDown(ctx context.Context, term uint64) {
	r := l.replica
	voters := l.otherVoters()
	slices.SortStableFunc(voters, func(a, b transport.NodeID) int {
		return cmp.Compare(r.MatchIndex(b), r.MatchIndex(a))
	})
	for _, v := range voters {
		err := l.nominate(ctx, term, v)
		if err != nil && ctx.Err() == nil {
			stepCtx, cancel := context.WithTimeout(ctx, transferStepTimeout)
			err = errors.Join(err, r.StepDown(stepCtx))
			cancel()
		}
		if !r.isLeaderOf(term) || ctx.Err() != nil {
			return
		}
		r.logger.Debug("failed to step down", "group", r.Number(), "error", err)
	}
}

func (l *Leadership) otherVoters() []transport.NodeID {
	return votersAfter(l.replica.ID(), l.replica.Servers())
}

// votersAfter returns the voters other than self, in round-robin order starting after self. With a fixed
// order, two stalled nodes could pass the leadership back and forth forever, although the other voters are
// healthy.
func votersAfter(self transport.NodeID, servers Servers) []transport.NodeID {
	next := 1 + slices.Index(servers.IDs(), self)
	return append(servers[next:].OtherVoters(self), servers[:next].OtherVoters(self)...)
}
