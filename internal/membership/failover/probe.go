package failover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// leaderResponseTimeout is how long a leader may take to confirm that it leads.
	leaderResponseTimeout = 400 * time.Millisecond
	// probeTimeout is how long a voter may take to respond to a leader probe. It may need to wait for the
	// leader itself.
	probeTimeout = 2 * leaderResponseTimeout
	// objectionTimeout is how long the remaining voters may take to report a reachable leader, once a
	// majority found none.
	objectionTimeout = 100 * time.Millisecond
)

// A Probe requests that a voter check whether it can reach the leader of a group.
type Probe struct {
	Group           uint16
	Leader          transport.NodeID // the unresponsive leader; empty if no leader is known
	QuorumCheckOnly bool             // the voter responds without contacting the leader
}

// probeVoters reports whether the group is leaderless: a majority of the voters cannot reach a leader, and
// no responding voter can. suspect is the leader that this node lost contact with. rank is the number
// of responding voters whose ID is smaller than this node's.
//
// The other voters are consulted because, if a single node could decide, a broken link between two of three
// nodes would make them depose each other forever.
//
// quorumCheckOnly is set for a follow-up probe. The voters then respond without contacting the leader, so
// the result only shows that this node still reaches a quorum.
func (d *Detector) probeVoters(ctx context.Context, r *group.Replica, suspect transport.NodeID,
	quorumCheckOnly bool) (rank int, leaderless bool) {
	probeCtx, cancel := context.WithTimeout(ctx, probeTimeout)
	polls := panics.Group{Fail: d.cfg.Fail}
	defer func() {
		cancel()
		polls.Wait()
	}()
	q := Probe{Group: r.Number(), Leader: suspect, QuorumCheckOnly: quorumCheckOnly}
	type result struct {
		from transport.NodeID
		err  error // ErrHasLeader, or the reason why the voter did not respond
	}
	voters := r.Servers().Voters()
	results := make(chan result, len(voters))
	pending := 0
	for _, id := range voters {
		if id != suspect {
			pending++
			polls.Go(func() { results <- result{id, d.probeVoter(probeCtx, r, id, q)} })
		}
	}
	var deadline <-chan time.Time
	agree := 0
	for ; pending > 0; pending-- {
		select {
		case res := <-results:
			switch {
			case errors.Is(res.err, ErrHasLeader):
				return rank, false
			case res.err != nil:
				continue
			case res.from < r.ID():
				rank++
			}
			agree++
			if agree == quorum.Majority(len(voters)) {
				leaderless = true
				if quorumCheckOnly {
					return rank, ctx.Err() == nil
				}
				deadline = time.After(objectionTimeout)
			}
		case <-deadline:
			return rank, ctx.Err() == nil
		}
	}
	return rank, leaderless && ctx.Err() == nil
}

// probeVoter returns nil if voter cannot reach a leader, and ErrHasLeader if it can.
func (d *Detector) probeVoter(ctx context.Context, r *group.Replica, voter transport.NodeID, q Probe) error {
	if voter == r.ID() {
		return d.ProbeLeader(ctx, r, q)
	}
	addr, incarnation, err := voter.Split()
	if err != nil {
		return err
	}
	from, leaderless, err := d.cfg.Peers.Probe(ctx, addr, q)
	switch {
	case err != nil:
		return err
	case from != incarnation:
		return fmt.Errorf("%s has restarted", addr)
	case !leaderless:
		return ErrHasLeader
	}
	return nil
}

// ErrHasLeader reports that a group has a reachable leader.
var ErrHasLeader = errors.New("group has a leader")

// HasLeader reports whether this node leads the metadata group, or can reach its leader.
func (d *Detector) HasLeader(ctx context.Context) bool {
	return d.ProbeLeader(ctx, d.cfg.Metadata.Replica, Probe{}) != nil
}

// ProbeLeader returns ErrHasLeader if this node can reach a leader of g, and nil otherwise. It tries the
// leader that it knows, or else the one named in q.
func (d *Detector) ProbeLeader(ctx context.Context, g *group.Replica, q Probe) error {
	if g.IsLeader() {
		g.Announce() // the sender may not know that this node leads
		return ErrHasLeader
	}
	if q.QuorumCheckOnly {
		return nil
	}
	id := q.Leader
	if leader, ok := g.Leader(); ok {
		id = leader.ID()
	} else if !g.Servers().Contains(id) {
		return nil // dial only members, or any sender could make this node dial arbitrary addresses
	}
	addr, _, err := id.Split()
	if err != nil {
		return nil // not the ID of an imdgo node
	}
	ctx, cancel := context.WithTimeout(ctx, leaderResponseTimeout)
	defer cancel()
	for ctx.Err() == nil {
		var rejectedErr *rpc.RejectedError
		switch isLeader, err := d.cfg.Peers.IsLeader(ctx, addr, g.Number()); {
		case err == nil && isLeader, errors.As(err, &rejectedErr) && rejectedErr.Code == rpc.Busy:
			return ErrHasLeader
		case err == nil, rejectedErr != nil, errors.Is(err, transport.ErrRefused): // the node is not leading
			return nil
		}
		wait.Sleep(ctx, time.Millisecond)
	}
	return nil
}
