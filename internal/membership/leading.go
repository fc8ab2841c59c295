package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// rosterPause is the time between two looks of the leader at the table of the members.
const rosterPause = health.Interval

// leading is the leader of the home group during one term. It decides who is a member, who has a
// vote, and how much memory the entries may take.
type leading struct {
	*core
	term    uint64
	budgets budgets
	lowered time.Time     // when this leader last lowered the level; guarded by the lock for changes
	keeps   chan struct{} // closed when the roster has the table of this leader
	once    sync.Once
}

// leading returns the present leadership, or nil if this node does not lead. Each term begins
// without the knowledge of the last one.
func (m *Member) leading() *leading {
	for m.home.IsLeader() {
		l := m.lead.Load()
		if term := m.home.Progress().Term; l == nil || l.term != term {
			m.lead.CompareAndSwap(l, &leading{core: m.core, term: term, keeps: make(chan struct{})})
			continue
		}
		return l
	}
	return nil
}

// isOver reports whether the term has ended. Then the budgets may be out of date.
func (l *leading) isOver() bool { return l.term != l.home.Progress().Term }

// BeginLeadership implements [group.Membership]. A new leader has applied all entries of former
// leaders, and has not proposed a batch yet. All nodes will go by its stamps, so it makes sure now
// that it knows the time.
func (m *Member) BeginLeadership(ctx context.Context) bool {
	l := m.leading()
	if l == nil {
		return false
	}
	select { // else a caller whose first write has returned could find a cluster without members
	case <-l.keeps:
	case <-ctx.Done():
		return false
	}
	switch clock, state := m.home.Clock(), m.home.State(); {
	case !clock.Known() && state.Clock() > 0:
		start := l.startTime(ctx)
		if ctx.Err() != nil {
			return false // the other voters have had no time to answer
		}
		clock.Start(start)
	case state.HasDeadlines():
		l.compareWithVoters(ctx, m.home)
	}
	if m.home.State().Index() == 0 {
		m.home.ProposeLevel(uint8(m.founders.Load()))
	}
	l.budgets.check(m.home, m.cfg.Log) // proposes the first limit
	m.cfg.Log.Info("this node leads the cluster", "event", "leader_elected", "term", l.term)
	return true
}

// Lead implements [group.Membership].
func (m *Member) Lead(ctx context.Context) {
	if l := m.leading(); l != nil {
		m.Roster.Lead(ctx, l.keepMembers)
	}
}

// changeMembers calls change with the lock for configuration changes held, unless this term has ended.
func (l *leading) changeMembers(ctx context.Context, change func() error) error {
	release, err := l.cfg.Process.changes.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	if l.isOver() {
		return errNotLeader
	}
	return change()
}

// keepMembers acts on the table while this node leads. It waits for no silent node: the calls have
// a task of their own.
func (l *leading) keepMembers(ctx context.Context) {
	l.once.Do(func() { close(l.keeps) })
	calls := panics.Group{Fail: l.cfg.Fail}
	defer calls.End()
	calls.Go(func() { wait.Every(ctx, rosterPause, l.callSilent) })
	calls.Go(func() { wait.Every(ctx, rosterPause, l.meetOthers) })
	wait.Every(ctx, rosterPause, func(ctx context.Context) {
		l.removeDead(ctx)
		l.improveVotes(ctx)
		l.keepLevel(ctx)
		l.budgets.check(l.home, l.cfg.Log)
	})
}

// callSilent calls the addresses of silent members, so that a process that has restarted there
// knows this cluster, see maxCall.
func (l *leading) callSilent(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	table := l.Roster.Table()
	l.peers.poll(ctx, addresses(l.home, func(s raft.Server) bool { return table.Row(string(s.ID)).Error != "" }))
}

// removeDead removes a member that [health.Table.Dead] names. It removes one member at a time,
// because the next look has to count the voters again.
func (l *leading) removeDead(ctx context.Context) {
	release, err := l.cfg.Process.changes.acquire(ctx)
	if err != nil {
		return // this node leads no more
	}
	defer release()
	dead, isDead := l.Roster.Table().Dead(l.cfg.DeadTimeout)
	if !isDead {
		return
	}
	if err := l.home.RemoveServer(raft.ServerID(dead.NodeID)); err != nil {
		l.cfg.Log.Debug("removing a dead member", "node", dead.NodeID, "error", err)
		return
	}
	l.cfg.Log.Warn("removed a dead member from the cluster; it joins again if it comes back", "event", "member_removed",
		"node", dead.NodeID, "unreachable_for", dead.Silent)
}

// meetOthers calls the listed nodes that are no members. They may belong to another cluster, or
// have restarted with a list that does not lead here. Such a node waits for a call, see maxCall.
func (l *leading) meetOthers(ctx context.Context) {
	var strangers []string
	known := addresses(l.home, func(raft.Server) bool { return true })
	maxAge := lookUpLeading
	if !l.list.isSelfListed() { // the listed nodes do not find this one, so it must find them soon, see maxCall
		maxAge = lookUpPause
	}
	// The answer has to last until the next beat.
	for _, addr := range l.cfg.Seeds.Addresses(ctx, maxAge-rosterPause) {
		if !slices.Contains(known, addr) {
			strangers = append(strangers, addr)
		}
	}
	l.peers.poll(ctx, strangers)
}

func (l *leading) handleTransfer(ctx context.Context, to string) error {
	if to == string(l.home.ServerID()) {
		return nil
	}
	if l.home.IsOnlyVoter() {
		return refuse("no other member has a vote")
	}
	successors := l.successors(ctx)
	if to != "" {
		if s := l.server(to); s.ID == "" || s.Suffrage != raft.Voter {
			return refuse("%q is no member with a vote", to)
		}
		successors = slices.DeleteFunc(successors, func(s raft.Server) bool { return string(s.ID) != to })
	}
	if len(successors) == 0 {
		return errors.New("no other voter that stays in service answers")
	}
	err := l.home.TransferLeadership(ctx, successors...)
	if errors.Is(err, group.ErrTransferAttempted) {
		return refuse("%v; choose another voter, or drain the leader", err)
	}
	return err
}

// transferLeadership hands the leadership to a voter that answers and stays. Raft itself may
// choose a dead voter, and its future may never be answered.
//
// The schedule that requires a voter that stays: all nodes close at once. A hands over to B, B to
// C, and C to A, each before the others have asked it to let them leave, until the time of all is
// up. If A keeps the leadership, it can let B and C leave, and is the last.
func (l *leading) transferLeadership(ctx context.Context) error {
	successors := l.successors(ctx)
	if len(successors) == 0 {
		release, err := l.cfg.Process.changes.acquire(ctx)
		if err != nil {
			return err
		}
		if replaced, _ := l.replaceVoter(ctx, l.home.ServerID()); replaced { // after an error, nobody can take over yet
			successors = l.successors(ctx)
		}
		release()
	}
	if len(successors) == 0 {
		return errNoSuccessor
	}
	if err := l.home.Resign(ctx, successors); err != nil {
		return fmt.Errorf("transferring the leadership: %w", err)
	}
	return errTransferred
}

// successors returns the other voters that answer and stay. The one with the most complete log
// comes first, because it needs the least time to take over.
func (l *leading) successors(ctx context.Context) (successors []raft.Server) {
	voters := addresses(l.home, func(s raft.Server) bool { return s.Suffrage == raft.Voter })
	last := make(map[raft.ServerID]uint64)
	for addr, r := range l.peers.poll(ctx, voters).responses {
		to := group.Server(addr, r.Incarnation)
		// The node may have been restarted. Then the new incarnation has no vote yet.
		if r.Cluster == l.home.Cluster() && !r.Closing && slices.Contains(l.home.Servers(), to) {
			successors = append(successors, to)
			last[to.ID] = r.LastIndex
		}
	}
	slices.SortFunc(successors, func(a, b raft.Server) int { return cmp.Compare(last[b.ID], last[a.ID]) })
	return successors
}
