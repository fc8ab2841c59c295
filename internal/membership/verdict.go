package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// answerTimeout is how long a leader may take to answer that it leads.
	answerTimeout = 400 * time.Millisecond
	// verdictTimeout is how long the other voters may take. Each of them may wait for the leader.
	verdictTimeout = 2 * answerTimeout
	// maxObjection is how long the rest of the voters may take when a majority reaches no leader.
	maxObjection = 100 * time.Millisecond
)

// isLeaderless reports whether a majority of the voters reaches no leader of a group, and no voter
// that answers reaches one. missed is the leader that this node misses. rank is the number of
// voters with a smaller ID that have answered.
//
// If one node alone could decide that, a broken link between two of three nodes would make them
// depose each other for ever.
//
// again: this node has asked a moment ago. The voters answer at once. They only confirm that this
// node reaches them.
func (d *detector) isLeaderless(ctx context.Context, r *group.Replica, missed raft.ServerAddress,
	again bool) (rank int, leaderless bool) {
	asking, stop := context.WithTimeout(ctx, verdictTimeout)
	polls := panics.Group{Fail: d.cfg.Fail}
	defer func() { stop(); polls.Wait() }()
	q := LeaderProbeRequest{Group: r.Number(), Leader: string(missed), Confirm: again}
	type answer struct {
		from raft.ServerID
		err  error // errHasLeader, or the voter has not answered
	}
	servers := r.Servers()
	voters, open, answers := 0, 0, make(chan answer, len(servers))
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		if voters++; s.Address != missed {
			open++
			polls.Go(func() { answers <- answer{s.ID, d.askVoter(asking, r, s, &q)} })
		}
	}
	objections := (<-chan time.Time)(nil)
	for agree := 0; open > 0; open-- {
		select {
		case a := <-answers:
			switch {
			case errors.Is(a.err, errHasLeader):
				return rank, false
			case a.err != nil:
				continue
			case a.from < r.ServerID():
				rank++
			}
			if agree++; agree == quorum.Majority(voters) {
				if leaderless = true; again {
					return rank, ctx.Err() == nil
				}
				objections = time.After(maxObjection)
			}
		case <-objections:
			return rank, ctx.Err() == nil
		}
	}
	return rank, leaderless && ctx.Err() == nil
}

// askVoter returns nil if a voter reaches no leader, and errHasLeader if the voter reaches one.
func (d *detector) askVoter(ctx context.Context, r *group.Replica, s raft.Server, q *LeaderProbeRequest) error {
	if s.ID == r.ServerID() {
		return d.reachesNoLeader(ctx, r, q)
	}
	addr, incarnation, err := transport.SplitAddress(s.Address)
	if err != nil {
		return err
	}
	a, err := call(ctx, d.peers, addr, methodLeaderProbe, *q)
	switch {
	case err != nil:
		return err
	case a.Incarnation != incarnation:
		return fmt.Errorf("%s has restarted", addr)
	case !a.Granted:
		return errHasLeader
	}
	return nil
}

var errHasLeader = errors.New("the group has a leader")

// reachesNoLeader answers whether this node reaches a leader of a group: the one that it knows, or
// else the one that the sender misses. It returns errHasLeader if so.
func (d *detector) reachesNoLeader(ctx context.Context, g *group.Replica, q *LeaderProbeRequest) error {
	if g.IsLeader() {
		g.Announce() // the sender may not know it
		return errHasLeader
	}
	if q.Confirm {
		return nil
	}
	address := raft.ServerAddress(q.Leader)
	if leader, ok := g.Leader(); ok {
		address = transport.Address(leader.Addr, leader.Incarnation)
	} else if !slices.ContainsFunc(g.Servers(), func(s raft.Server) bool { return s.Address == address }) {
		return nil // nobody knows a leader; and a stranger must not have this node dial any address
	}
	addr, _, err := transport.SplitAddress(address)
	if err != nil {
		return nil // no imdgo node has such an address
	}
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	for ; ctx.Err() == nil; wait.Pause(ctx, time.Millisecond) {
		var refused *rpc.RefusedError
		switch r, err := call(ctx, d.peers, addr, methodStatus, StatusRequest{Group: g.Number()}); {
		case err == nil && r.IsLeader, errors.As(err, &refused) && refused.Code == rpc.Busy:
			return errHasLeader
		case err == nil, refused != nil, errors.Is(err, syscall.ECONNREFUSED): // no process listens there
			return nil
		}
	}
	return nil
}
