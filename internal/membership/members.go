package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// verifyTimeout bounds the question whether the sender of a request is still there.
const verifyTimeout = time.Second

// identifyTimeout bounds the question which process is at the address of a silent member.
const identifyTimeout = 500 * time.Millisecond

var (
	errNotLeader  = errors.New("this node is not the leader")
	errNoMember   = errors.New("that node is not a member")
	errNotLeaving = errors.New("that node does not say that it is leaving")
)

// handleJoin adds the sender as a node without a vote. The node gets a vote when it has caught up
// and asks for it. A vote for a node that nobody has reached could take the leader away with the
// next failure.
//
// Until then, a former incarnation keeps its vote, although it can never return. The schedule that
// requires this: seven nodes are listed, and five vote. a and b restart, and lose their votes. The
// network separates two of the three voters from all others, and the third one restarts. The two go
// on, and the five others found another cluster.
func (l *leading) handleJoin(ctx context.Context, q *JoinRequest) error {
	if q.Name == l.home.Name && q.Incarnation != l.home.Incarnation {
		return fmt.Errorf("%q is the address of the leader", q.Name)
	}
	if err := l.verifyCaller(ctx, &q.Header); err != nil {
		return err
	}
	node := group.Server(q.Name, q.Incarnation)
	present, former := l.incarnationsOf(ctx, node)
	former = slices.DeleteFunc(former, l.isVoter)
	if !present {
		if err := l.budgets.makeRoom(ctx, l.home, q); err != nil {
			return fmt.Errorf("letting %s join: %w", node.ID, err)
		}
		if err := l.makeReadable(ctx, q); err != nil {
			return fmt.Errorf("letting %s join: %w", node.ID, err)
		}
		// The node may have died meanwhile. As a member, its memory budget would count until
		// another node takes its place.
		if err := l.verifyCaller(ctx, &q.Header); err != nil {
			return err
		}
		if l.isOver() { // a later leadership may have raised the limit again
			return errNotLeader
		}
		if err := l.home.AddNonvoter(node); err != nil {
			return err
		}
		l.budgets.report(l.home, node.ID, q.Budget)
		l.cfg.Log.Info("a node has joined", "event", "member_joined", "node", node.ID)
		failpoint.At("node added", l.home.Clock().Source)
	}
	return l.removeFormer(former, node)
}

// removeFormer removes the former incarnations of a node.
func (l *leading) removeFormer(former []raft.ServerID, node raft.Server) error {
	for _, id := range former {
		if err := l.home.RemoveServer(id); err != nil {
			return err
		}
		l.cfg.Log.Info("replaced a former incarnation", "event", "member_replaced",
			"previous_node", id, "node", node.ID)
	}
	return nil
}

// verifyCaller makes sure that the sender of a request answers at its address. The request may
// have waited while the sender's process was restarted, and the next incarnation has joined
// meanwhile. Or the sender gives the address of another node for its own.
//
// The error is for the sender, who may be a stranger. So it does not say what answers at the
// address: the sender could scan the network behind this node.
func (l *leading) verifyCaller(ctx context.Context, q *Header) error {
	err := l.Roster.Reach(ctx, q.serverID(), verifyTimeout)
	if err == nil {
		return nil
	}
	l.cfg.Log.Debug("a node does not answer at the address that it has given", "node", q.serverID(), "error", err)
	return fmt.Errorf("%s cannot reach %s there", l.home.Name, q.serverID())
}

// incarnationsOf looks for the present and the former incarnations of a node in the configuration.
// A former one may have another name for the same address, such as an IP address. With data
// directories, it may go on at another address.
func (l *leading) incarnationsOf(ctx context.Context, node raft.Server) (present bool, former []raft.ServerID) {
	name, incarnation, _ := transport.SplitAddress(node.Address)
	var mu sync.Mutex // guards former
	add := func(id raft.ServerID) {
		mu.Lock()
		defer mu.Unlock()
		former = append(former, id)
	}
	var asking panics.Group
	for _, s := range l.home.Servers() {
		addr, i, err := transport.SplitAddress(s.Address)
		switch {
		case s.ID == node.ID:
			present = true
		case err != nil || s.ID == l.home.ServerID():
		case addr == name:
			add(s.ID)
		case !l.home.IsDurable() && !l.isConnected(addr, i):
			asking.Go(func() {
				if l.Roster.Reach(ctx, group.Server(addr, incarnation).ID, identifyTimeout) == nil {
					add(s.ID)
				}
			})
		}
	}
	asking.Wait()
	return present, former
}

// hasFormer reports whether the configuration has a former incarnation of the sender.
func (l *leading) hasFormer(q *Header) bool {
	return slices.ContainsFunc(l.home.Servers(), func(s raft.Server) bool {
		name, incarnation, err := transport.SplitAddress(s.Address)
		return err == nil && name == q.Name && incarnation != q.Incarnation
	})
}

// isConnected reports whether there is a connection to an incarnation.
func (l *leading) isConnected(addr string, incarnation transport.Incarnation) bool {
	_, from := l.cfg.Hub.Heard(addr)
	return from == incarnation
}

// handlePromote gives the sender a vote. Its former incarnations lose theirs first.
//
// The schedule that requires this: of A, B and C, C is restarted. The leader adds the new C, and
// loses the leadership before it has removed the old one. If both had votes, there would be four
// voters. The next death would leave two voters, which are no majority, and the cluster would begin
// again, empty.
func (l *leading) handlePromote(ctx context.Context, q *Header) error {
	if err := l.verifyCaller(ctx, q); err != nil {
		return err
	}
	node := group.Server(q.Name, q.Incarnation)
	present, former := l.incarnationsOf(ctx, node)
	if !present {
		return fmt.Errorf("%s is not in the configuration", node.ID)
	}
	if err := l.removeFormer(former, node); err != nil {
		return err
	}
	return l.promote(ctx, node)
}

// handleLeave removes the sender from the configuration.
func (l *leading) handleLeave(ctx context.Context, q *Header) error {
	if !l.Roster.Leads() {
		return errNotLeader
	}
	if err := l.verifyCaller(ctx, q); err != nil {
		return err
	}
	asking, stop := context.WithTimeout(ctx, identifyTimeout) // meanwhile, nobody else can leave
	defer stop()
	if r, err := call(asking, l.peers, q.Name, methodStatus, StatusRequest{}); err != nil || !r.Leaving {
		return errors.Join(err, errNotLeaving)
	}
	node := group.Server(q.Name, q.Incarnation)
	if !l.IsMember(node.ID) {
		return nil
	}
	if l.isVoter(node.ID) {
		if _, err := l.replaceVoter(ctx, node.ID); err != nil {
			return err
		}
		if err := l.removeSilent(node.ID); err != nil {
			return err
		}
	}
	if err := l.home.RemoveServer(node.ID); err != nil {
		return err
	}
	l.cfg.Log.Info("a node has left", "event", "member_left", "node", node.ID)
	return nil
}

// removeSilent removes silent voters as long as the others are no majority without a node that is
// about to leave. This is the last moment at which that is possible.
//
// The schedule that requires this: one of three machines dies during a deployment. The next node
// leaves. The third one would need the dead voter for each write, also when the others are back.
func (l *leading) removeSilent(leaving raft.ServerID) error {
	for {
		voters, alive, silent := 0, 0, raft.ServerID("")
		for _, row := range l.Roster.Table().Rows {
			switch id := raft.ServerID(row.NodeID); {
			case !row.Votes() || id == leaving:
				continue
			case row.IsMissing():
				silent = id
			default:
				alive++
			}
			voters++
		}
		if silent == "" || alive >= quorum.Majority(voters) {
			return nil
		}
		if err := l.home.RemoveServer(silent); err != nil {
			return err
		}
		l.cfg.Log.Warn("removed a silent member, because another one leaves and the rest would have no majority; it "+
			"joins again if it comes back",
			"event", "member_removed", "node", silent)
	}
}

// handleRest gives the vote of the sender, which is about to close and may return, to a member
// without a vote, if there is one.
//
// The schedule that requires this: five of nine nodes have votes, and all have data directories.
// These five are stopped, because fewer nodes are needed now. The other four have all entries, and
// could elect no leader.
func (l *leading) handleRest(ctx context.Context, id raft.ServerID) error {
	if !l.isVoter(id) {
		return nil
	}
	enough := l.voters(id) >= l.cfg.MaxVoters // the leader may have found a successor for itself
	if !enough {
		var err error
		if enough, err = l.replaceVoter(ctx, id); err != nil {
			return err
		}
	}
	if !enough {
		return nil
	}
	return l.home.DemoteVoter(id)
}

// handleRemove removes a member whose process has ended, or cannot be reached. Another member
// without a vote gets its vote.
func (l *leading) handleRemove(ctx context.Context, id string) error {
	s := l.server(id)
	if s.ID == "" {
		return refuse("there is no member %q", id)
	}
	if s.ID == l.home.ServerID() || l.Roster.Reach(ctx, s.ID, identifyTimeout) == nil {
		return refuse("the member %s answers: drain it, and close it", id)
	}
	if s.Suffrage == raft.Voter {
		if _, err := l.replaceVoter(ctx, s.ID); err != nil {
			return err
		}
	}
	if err := l.home.RemoveServer(s.ID); err != nil {
		return err
	}
	l.cfg.Log.Warn("an operator has removed a member that did not answer; it joins again if it comes back", "event",
		"member_removed", "node", id)
	return nil
}
