package group

import (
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
	// transferStepTimeout bounds each of two steps of a leadership transfer: waiting for a voter to catch
	// up, and waiting for that voter to be elected.
	transferStepTimeout = time.Second
	// transferFlushTimeout bounds how long a leadership transfer, after pausing writes, waits for the log
	// entries still in flight. On a slow disk, storing them can take several consecutive disk writes.
	transferFlushTimeout = 2 * time.Second
	// transferPollInterval is how often a leadership transfer checks whether a step is complete.
	transferPollInterval = time.Millisecond
)

var (
	// ErrTransferAttempted means that a leadership transfer to each of the given voters has already
	// failed in the current term.
	ErrTransferAttempted = errors.New("leadership transfer to this voter already failed in this term")

	errVotersLagging = errors.New("no eligible voter has caught up with the leader")
	errStepTimeout   = errors.New("leadership transfer timed out")
)

// A logGate can block appends to the leader's log. Every request that would append an entry passes through
// it. A leadership transfer closes the gate, because the target can win the election only if its log is
// complete.
type logGate struct {
	closed   atomic.Bool   // a leadership transfer is in progress
	inFlight atomic.Int32  // number of requests that are waiting for Raft
	requests atomic.Uint64 // total number of requests, including rejected ones
}

// submit passes a request to Raft and waits for the result, unless the gate is closed.
func (g *logGate) submit(request func() raft.Future) error {
	g.requests.Add(1)
	g.inFlight.Add(1) // before checking closed, so that a transfer cannot overlook this request
	defer g.inFlight.Add(-1)
	if g.closed.Load() {
		return raft.ErrLeadershipTransferInProgress
	}
	return request().Error()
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
		a.term, a.targets = term, nil
	}
	if slices.Contains(a.targets, target) {
		return false
	}
	a.targets = append(a.targets, target)
	return true
}

// TransferLeadership transfers the leadership to the first of the voters that has caught up, and returns
// when this node no longer leads. Writes continue while it waits for such a voter, but pause during the
// transfer itself. To limit those pauses, each voter is tried only once per term; once all have been tried,
// the error is [ErrTransferAttempted]. An attempt that has started continues if ctx expires.
func (r *Replica) TransferLeadership(ctx context.Context, voters ...transport.NodeID) error {
	term, last := r.currentTerm(), r.raft.LastIndex()
	if voters = r.transferAttempts.untried(term, voters); len(voters) == 0 {
		if r.gate.closed.Load() {
			return raft.ErrLeadershipTransferInProgress
		}
		return ErrTransferAttempted
	}
	var i int
	if err := r.awaitStep(ctx, term, transferStepTimeout, func() bool {
		i = slices.IndexFunc(voters, func(id transport.NodeID) bool { return r.MatchIndex(id) >= last })
		return i >= 0
	}); errors.Is(err, errStepTimeout) {
		return errVotersLagging
	} else if err != nil {
		return err
	}
	result := make(chan error, 1)
	r.life.calls.Go(func() { result <- r.transfer(term, voters[i]) })
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-r.life.ctx.Done():
		return r.life.ctx.Err()
	}
}

// Resign is like [Replica.TransferLeadership], for a node that must stop leading. The caller retries after
// an error. If a leadership transfer has already failed for every voter that has caught up, Resign steps
// down, so that a regular election chooses the next leader.
func (r *Replica) Resign(ctx context.Context, voters []transport.NodeID) error {
	last := r.raft.LastIndex()
	err := r.TransferLeadership(ctx, voters...)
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
func (r *Replica) transfer(term uint64, to transport.NodeID) error {
	if !r.gate.closed.CompareAndSwap(false, true) {
		return raft.ErrLeadershipTransferInProgress
	}
	defer r.gate.closed.Store(false)
	if !r.transferAttempts.add(term, to) {
		return ErrTransferAttempted
	}
	if err := r.awaitStep(r.life.ctx, term, transferFlushTimeout, func() bool {
		return r.gate.inFlight.Load() == 0 && r.MatchIndex(to) >= r.raft.LastIndex()
	}); err != nil {
		return fmt.Errorf("replicating the last entries to %s: %w", to, err)
	}
	if !r.Servers().IsVoter(to) { // Raft would let a removed or demoted target campaign
		return fmt.Errorf("%s is no longer a voter", to)
	}
	return r.nominate(r.life.ctx, term, to)
}

// nominate tells voter to campaign immediately, and waits until this node is no longer the leader of term.
func (r *Replica) nominate(ctx context.Context, term uint64, voter transport.NodeID) error {
	err := r.rpc.RequestCampaign(ctx, voter, term)
	if err == nil {
		err = r.awaitStep(ctx, term, transferStepTimeout, func() bool { return false })
	}
	if !r.isLeaderOf(term) {
		return nil
	}
	return fmt.Errorf("starting an election on %s: %w", voter, err)
}

// awaitStep waits until done returns true. It fails after timeout, or once this node is no longer the
// leader of term.
func (r *Replica) awaitStep(ctx context.Context, term uint64, timeout time.Duration, done func() bool) error {
	for start := time.Now(); ; wait.Sleep(ctx, transferPollInterval) {
		switch {
		case !r.isLeaderOf(term):
			return raft.ErrNotLeader
		case done():
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case time.Since(start) >= timeout:
			return errStepTimeout
		}
	}
}
