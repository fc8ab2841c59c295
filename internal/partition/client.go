package partition

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// call sends a request to a member, which may be this node, and returns the response. After an error, the response
// is empty.
func call[Req, Resp any](ctx context.Context, p *Partitions, m *membership.Member, to processID,
	method rpc.Method[Req, Resp], q Req) (none Resp, err error) {
	var r Resp
	if err := p.exchange(ctx, m, to, rpc.Call{Method: uint8(method), Request: &q, Response: &r}); err != nil {
		return none, err
	}
	return r, nil
}

// exchange is the part of call that does not depend on the message types.
func (p *Partitions) exchange(ctx context.Context, m *membership.Member, to processID, c rpc.Call) error {
	if self := m.Metadata().ID(); to.Node() == self {
		return mux.Dispatch(ctx, server{p, m, self}, c)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	addr, incarnation, err := to.Node().Split()
	if err != nil {
		return err
	}
	recipient := rpc.Recipient{Incarnation: incarnation, Kind: rpc.KindPartition}
	_, err = m.Pool().Invoke(ctx, addr, true, recipient, c, maxMessageSize)
	if header := c.Response.(response).header(); err == nil && header.Error != "" {
		err = errors.New(header.Error)
	}
	if err != nil {
		return fmt.Errorf("partition request to %s: %w", to, err)
	}
	return nil
}

var errNoLeader = errors.New("no leader")

// callLeader sends a request to the leader of the metadata group.
func callLeader[Req, Resp any](ctx context.Context, p *Partitions,
	method rpc.Method[Req, Resp], q Req) (none Resp, err error) {
	m := p.member.Load()
	if m == nil {
		return none, errNoLeader
	}
	leader, ok := m.Metadata().Leader()
	if !ok {
		return none, errNoLeader
	}
	return call(ctx, p, m, placement.AnyProcess(leader.ID()), method, q)
}

// requestCreate requests that the metadata leader create the partitions.
func (p *Partitions) requestCreate(ctx context.Context) {
	q := createRequest{*cmp.Or(p.requestedShape.Load(), &p.cfg.Shape)}
	if _, err := callLeader(ctx, p, methodCreate, q); err != nil {
		p.cfg.Log.Debug("request to cluster leader failed", "error", err)
	}
}

// readyPollInterval is how often WaitReady checks for missing replicas.
const readyPollInterval = 10 * time.Millisecond

// WaitReady waits until each partition has a leader and all its replicas, or as many as the members have
// memory for. It returns immediately if there are no partitions.
func (p *Partitions) WaitReady(ctx context.Context) error {
	if t, _, err := p.table.load(); t == nil {
		return err
	}
	reason := errNoLeader
	for {
		r, err := callLeader(ctx, p, methodReady, readyRequest{})
		if err == nil && r.Missing == "" {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w: waiting for partition replicas: %w", errs.WithContext(ctx, errs.ErrTimeout), reason)
		}
		reason = cmp.Or(err, errors.New(r.Missing))
		wait.Sleep(ctx, readyPollInterval)
	}
}

const (
	// handOverPollInterval is how often a leaving node checks whether it may stop.
	handOverPollInterval = 5 * time.Millisecond
	// handOverLeaderTimeout is how long a leaving node waits for the metadata leader to respond, unless it
	// holds the only replica of a partition.
	handOverLeaderTimeout = 500 * time.Millisecond
)

// Errors that HandOver wraps.
var (
	// ErrPartialTransfer means that ctx expired after some, but not all, of the node's replicas had been
	// transferred.
	ErrPartialTransfer = errors.New("failed to transfer some replicas")
	// ErrLastReplicas means that some partitions cannot continue without this node.
	ErrLastReplicas = errors.New("no other node took over the last replicas of some partitions")
)

// HandOver requests that the metadata leader move this node's replicas to other nodes. It returns when they have
// moved, when all other nodes are leaving too, or when ctx is done. Unless waitForAll is set, it waits only
// for the partitions that could not continue without this node.
func (p *Partitions) HandOver(ctx context.Context, waitForAll bool) error {
	m := p.member.Load()
	if m == nil {
		return nil
	}
	start := time.Now()
	maxHeld := 0
	for {
		t, _, err := p.table.load()
		if t == nil {
			return err
		}
		held := 0
		soleReplicas := 0
		for i := range t.Rows {
			if r := &t.Rows[i]; r.isVoter(p.self(m)) {
				held++
				if len(r.Voters) == 1 {
					soleReplicas++
				}
			}
		}
		if len(m.Metadata().Servers()) < 2 {
			return nil
		}
		r, err := callLeader(ctx, p, methodLeave, leaveRequest{Node: p.self(m)})
		maxHeld = max(maxHeld, held)
		// Even with held == 0, the leader may be about to assign this node a partition.
		mayStop := r.AtRisk == 0 && (!waitForAll || held == 0)
		needsLeader := soleReplicas > 0 || waitForAll
		switch {
		case err == nil && (r.AllLeaving || mayStop):
			return nil
		case err != nil && !needsLeader && time.Since(start) > handOverLeaderTimeout:
			return nil
		case ctx.Err() != nil && held < maxHeld:
			return fmt.Errorf("transferring %d partitions: %w; %w", held, ctx.Err(), ErrPartialTransfer)
		case ctx.Err() != nil && (soleReplicas > 0 || r.AtRisk > 0):
			return fmt.Errorf("%w: %w", ErrLastReplicas, ctx.Err())
		case ctx.Err() != nil:
			return fmt.Errorf("transferring %d partitions: %w", held, ctx.Err())
		}
		wait.Sleep(ctx, handOverPollInterval)
	}
}
