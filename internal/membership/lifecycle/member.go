package lifecycle

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	joinRetryInterval  = 300 * time.Millisecond // between join requests, while no leader makes contact
	joinTimeout        = 5 * time.Second        // without a leader, before a joining node gives up
	settingsInterval   = 3 * activeInterval / 2 // the minimum between a voter's [CompareSettings] actions
	selfLookupInterval = 5 * time.Second        // between the polls of a member that DNS does not list yet
)

// role is the progress of a node from its join request to its final role.
type role struct {
	caughtUp, votersFull bool // see [Status]
	// awaited is set if the log has removed the node, but a member with an older log may need its vote or its writes.
	// The node would not vote for that log, so it must take part in a recovery.
	awaited bool

	lastJoin, lastSettings, lastSelfLookup time.Time
}

// stepResuming keeps a node from voting until one poll, even a silent one, shows no successor of its cluster.
// Otherwise a majority of the old cluster that returns together would revive it.
func (m *Machine) stepResuming(e Event) {
	switch e := e.(type) {
	case Start:
		switch {
		case !m.cfg.HasLog && m.cfg.standalone: // it crashed during its bootstrap
			m.bootstrap(nil)
		case !m.cfg.HasLog || !m.hasOtherVoters() || m.recoveredAs == m.cfg.Self.Incarnation():
			m.resume()
			if m.isVoter() {
				m.emit(Campaign{})
			}
		}
	case Tick:
		m.poll(names(m.local.Members)...)
	case Polled:
		m.inSeeds = e.FoundSelf
		wasReplaced := m.trackSuccessor(m.survey(&e))
		if wasReplaced {
			m.restart(ErrReplaced)
		} else {
			m.resume()
		}
	}
}

func (m *Machine) resume() {
	m.become(Joining, "resumed")
	m.emit(EnableVoting{})
}

// followRaft moves a node that is in a cluster to the state that Raft implies: Raft learns of leaders and
// configurations on its own. It reports whether the state changed, in which case the new state consumed t.
func (m *Machine) followRaft(t Tick) bool {
	if m.isMember() {
		m.promise = promise{} // it is fulfilled
	}
	before := m.state
	hasLeader := m.local.Leader != ""
	m.role.awaited = m.role.awaited && !hasLeader
	switch {
	case m.local.AddressTaken && !m.cfg.Durable && m.hasOtherVoters():
		m.restart(errors.New(m.addressTaken()))
	case m.local.AddressTaken && !m.cfg.Durable:
		m.restart(LossError(m.addressTaken()))
	case hasLeader && m.state != Active:
		m.become(CatchingUp, "the leader is "+m.local.Leader.Name())
	case !hasLeader && (m.isMember() || m.role.awaited):
		m.become(Leaderless, "no leader is known")
	case !hasLeader:
		m.become(Joining, "no leader is known, and the node is not in the configuration")
	}
	if m.state == before {
		return false
	}
	m.role.lastSettings = time.Time{} // a new leader knows nothing about this node
	m.stepState(t)
	return true
}

func (m *Machine) addressTaken() string {
	return fmt.Sprintf("this node's address %s resolves to another process", m.cfg.Self.Name())
}

// join requests to join the cluster of member. It enters the cluster first, because the leader's first Raft message
// may arrive before its response.
func (m *Machine) join(member Peer) {
	m.promise = promise{}
	m.role.lastJoin = m.now
	m.enter(member.Cluster, member.ID.Name()+" knows a leader")
	m.emit(Join{Leader: member.Leader})
}

// stepJoining waits for the leader to make contact. The node either requested to join, or entered its
// bootstrapper's cluster, in which case its promise still binds it.
func (m *Machine) stepJoining(e Event) {
	switch e := e.(type) {
	case Tick:
		changed := m.followRaft(e)
		if !changed && min(m.since(m.leaderlessSince), m.since(m.role.lastJoin)) >= joinRetryInterval {
			m.poll(append(m.searchTargets(), names(m.local.Members)...)...)
		}
	case Polled:
		s := m.survey(&e)
		madeProgress := m.local.Leader != "" || m.isMember() // Raft did, during the poll
		hasSilentMember := slices.ContainsFunc(names(m.local.Members), s.isSilent)
		wasReplaced := m.trackSuccessor(s)
		switch r, ok := s.find(s.followsOwnLeader); {
		case ok:
			m.join(r)
		case madeProgress:
		case wasReplaced:
			m.restart(ErrReplaced)
		case s.any(func(r Peer) bool { return s.isNeededBy(r) && s.isViable(r) }):
			// A restart would count as the loss of a voter, and could make that member drop its data.
			m.role.awaited = len(m.local.Voters) > 0
		case m.promise.isHeld():
			status := m.promise.check(s)
			if status != promiseBinding {
				m.restart(fmt.Errorf("bootstrapper %s exited or gave up before bootstrap completed",
					m.promise.to.Name()))
			}
		case m.since(m.leaderlessSince) <= joinTimeout:
		case m.local.PendingChange > 0 && !s.any(s.followsOtherLeader) && hasSilentMember:
			m.role.awaited = true // the silent member may lack the removal, and need this node
		default:
			m.restart(errors.New("timed out joining cluster"))
		}
	}
}

// stepFollowing is the step function of CatchingUp and Active, also on the leader itself.
func (m *Machine) stepFollowing(e Event) {
	leader := m.local.Leader
	if t, ok := e.(Tick); ok {
		changed := m.followRaft(t)
		if changed {
			return
		}
	}
	if leader == "" {
		return // if the leader was lost during the round, the next tick follows immediately
	}
	switch e := e.(type) {
	case Tick:
		m.nextPromise = promise{} // a cluster with a leader is not recovered
		if e.Rival != "" {
			m.emit(ProbeRival{Member: e.Rival})
		} else {
			m.emit(Sync{Leader: leader})
		}
	case RivalProbed:
		// A network partition caused a split brain. IDs start with the time, so both sides agree which is older.
		if e.Cluster == 0 || e.Cluster >= m.cluster {
			m.emit(Sync{Leader: leader})
			return
		}
		m.contacts.add(m.now, e.Member)
		m.restart(LossError(fmt.Sprintf("merging: cluster %v has the same seeds and is older than this node's "+
			"cluster %v", e.Cluster, m.cluster)))
	case Synced:
		m.advanceRole(e.ClockKnown)
	case Polled:
		m.inSeeds = m.inSeeds || e.FoundSelf
		if !m.isVoter() {
			m.emit(CatchUp{Leader: leader})
		}
	case CaughtUp:
		m.role.caughtUp = e.OK
		if e.OK {
			m.emit(RequestPromotion{Leader: leader})
		} else {
			m.become(CatchingUp, "its log lags behind")
		}
	case Promotion:
		m.role.votersFull = e.VotersFull
		if e.VotersFull {
			m.become(Active, "it is not needed as a voter")
		} else {
			m.become(CatchingUp, "it awaits a promotion")
		}
	}
}

// advanceRole takes the next step toward a promotion. A non-voter repeats its request in every round, because a voter
// may have left.
func (m *Machine) advanceRole(clockKnown bool) {
	leader := m.local.Leader
	switch {
	case !m.local.HasState || !m.isMember() || !clockKnown:
		m.become(CatchingUp, "it lacks the state or the time")
	case m.isVoter():
		m.role.caughtUp = false // if it is demoted as unresponsive, it must catch up again
		m.become(Active, "it is a voter")
		if m.since(m.role.lastSettings) >= settingsInterval {
			m.role.lastSettings = m.now
			m.emit(CompareSettings{Leader: leader})
		}
		m.lookUpSelf()
	default:
		isPolling := m.lookUpSelf()
		if !isPolling {
			m.emit(CatchUp{Leader: leader})
		}
	}
}

// lookUpSelf polls the seeds now and then, until one leads to this node. It reports whether it has started a poll.
// Much depends on whether a node is a seed, and DNS may list it late, or under another name.
func (m *Machine) lookUpSelf() bool {
	m.inSeeds = m.inSeeds || slices.Contains(m.local.SeedAddrs, m.cfg.Self.Name())
	isUnlisted := !m.inSeeds && !m.cfg.AnyMayVote
	if !isUnlisted {
		return false
	}
	startTimer(&m.role.lastSelfLookup, m.now)
	if m.since(m.role.lastSelfLookup) < selfLookupInterval {
		return false
	}
	m.role.lastSelfLookup = m.now
	m.poll()
	return true
}
