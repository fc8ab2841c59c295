package membership

import (
	"context"
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Serve answers a request about the cluster.
func (m *Member) Serve(in *rpc.Incoming, mayWait bool) bool {
	if !mayWait {
		return false
	}
	var q request
	if err := value.Unmarshal(in.Body, maxMessage, &q); err != nil {
		in.Refuse(rpc.Failed, err)
		return true
	}
	q.Name, q.Incarnation = in.Addr, in.From
	if q.Ask == askLeave {
		m.cfg.Process.goodbyes.Add(1)
		defer m.cfg.Process.goodbyes.Add(-1)
	}
	g := m.detector.replica(q.Group)
	if g == nil {
		in.Refuse(rpc.Failed, fmt.Errorf("%s has no group %d", m.home.Name, q.Group))
		return true
	}
	r := m.handle(g, &q)
	if body, err := value.Marshal(&r); err != nil {
		in.Refuse(rpc.Failed, err)
	} else {
		in.Answer(body, true)
	}
	return true
}

func (m *Member) handle(g *group.Replica, q *request) response {
	ctx := m.home.Context()
	if !m.list.isOurs(q.settings()) {
		m.peers.warnOfStranger(q.settings())
		return response{
			Name:        m.home.Name,
			Incarnation: m.home.Incarnation,
			Seeds:       m.list.names(),
			NoSeeds:     !m.cfg.Listed,
			Reason:      "this node belongs to another service",
		}
	}
	m.peers.compare(q.settings())
	if m.home.Cluster() == 0 && q.Incarnation != m.home.Incarnation {
		m.cfg.Process.callers.add(q.Name)
	}
	var point group.ReadIndex
	err := errNoMember
	if !q.Ask.isForMembers() || m.IsMember(serverID(q)) {
		point, err = m.answer(ctx, g, q)
	}
	if err == nil && (q.Ask == askJoin || q.Ask == askPromote || q.Ask == askLeave) {
		m.Roster.Wake()
	}
	r := m.status(g, q)
	r.Granted, r.ReadPoint = err == nil, point
	if err != nil {
		r.Reason = err.Error()
		r.Permanent, r.VotersFull = errors.As(err, new(budgetError)) || errors.As(err, new(refusal)), errors.Is(err, errFull)
	}
	return r
}

// answer does what a request wants.
func (m *Member) answer(ctx context.Context, g *group.Replica, q *request) (point group.ReadIndex, err error) {
	switch q.Ask {
	case askStatus:
	case askPromise:
		err = m.forming.givePromise(q)
	case askRelease:
		m.forming.releasePromise(q)
	case askTime:
		g.RequestTimestamp()
	case askReportReads:
		err = m.handleReads(g, q)
	case askState:
		err = handleState(g, q)
	case askLeaderless:
		err = m.detector.reachesNoLeader(ctx, g, q)
	case askReadPoint:
		point, err = m.home.ReadPoint(ctx)
	case askRecover:
		err = m.following.agreeToRecovery(ctx, q)
	case askDrain:
		err = m.Steering.handleDrain(ctx, q.Target)
	case askRaise:
		err = m.expectLevel(q.Raise)
	case askJoin, askPromote, askLeave, askRest, askTurn, askTransfer, askRemove, askRole:
		err = errNotLeader
		if l := m.leading(); l != nil {
			err = l.answer(ctx, q)
		}
	default:
		err = fmt.Errorf("this release does not know request %d", q.Ask)
	}
	return point, err
}

// status describes this node to the sender of a request.
func (m *Member) status(g *group.Replica, q *request) response {
	progress := g.Progress()
	r := response{
		Name:            m.home.Name,
		Incarnation:     m.home.Incarnation,
		Cluster:         m.home.Cluster(),
		Seeds:           m.list.names(),
		BootstrapQuorum: m.cfg.Expect,
		Voters:          votersOf(m.home),
		Zone:            m.cfg.Zone,
		Term:            progress.Term,
		CommitIndex:     progress.Committed,
		LastIndex:       progress.Last,
		IsLeader:        g.IsLeader(),
		Time:            g.Clock().Now(),
		Budget:          m.home.Budget().Entries,
		Durable:         m.home.IsDurable(),
		Release:         m.cfg.Release,
		Protocol:        protocol.Newest,
		HasNewerData:    m.Barred() != nil,
		HighestVersion:  max(m.home.State().HighestVersion(), m.cfg.Process.version.Load()),
	}
	if leader, ok := m.home.Leader(); ok {
		r.Leader = string(transport.Address(leader.Addr, leader.Incarnation))
	}
	sender := serverID(q)
	for _, s := range m.home.Servers() {
		if addr, _, err := transport.SplitAddress(s.Address); err == nil && m.cfg.Hub.Place(addr) != addr {
			if r.Moved == nil {
				r.Moved = make(map[string]string)
			}
			r.Moved[addr] = m.cfg.Hub.Place(addr)
		}
		r.KnowsSender = r.KnowsSender || s.ID == sender
	}
	r.Ignored, r.Replaced, r.SplitBrain = m.cfg.Process.ignored.all(), m.cfg.Process.Replaced(), m.cfg.Process.Rivals()
	r.CanBootstrap, r.Leaving, r.Closing = m.founding.mayFound(m.home.Incarnation), m.leaving.Load(), m.isClosing()
	r.OutOfService, r.Draining = m.IsOut() || !m.HasEntries(), m.drain.Load() != nil
	r.Round, r.Bootstrapping = m.founding.attempt()
	r.NoSeeds = !m.cfg.Listed
	r.CaughtUp, r.InSeeds, r.LastLog = m.following.caughtUp.Load(), m.listed.Load(), m.home.End()
	r.UncleanRecovery = m.cfg.KeepOld && m.home.HasState() && r.Cluster != 0
	r.NextIncarnation = m.following.nextFor(q)
	r.Abandoned = transport.ClusterID(m.cfg.Process.abandoned.Load())
	return r
}

// handleState makes sure that the sender, which has no state of a group, can be sent one.
func handleState(g *group.Replica, q *request) error {
	if !g.IsLeader() {
		return errNotLeader
	}
	return g.SendState(command.LogPosition{Index: q.Index, Term: q.Term})
}

// handleReads takes in the read report of a member.
func (m *Member) handleReads(g *group.Replica, q *request) error {
	if !g.IsLeader() {
		return errNotLeader
	}
	return g.State().AddRemoteReads(q.Reads)
}
