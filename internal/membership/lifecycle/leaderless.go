package lifecycle

import (
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	leaderlessPollDelay = time.Second             // before a member without a leader polls the others
	electionGracePeriod = 2500 * time.Millisecond // before it acts on those polls, so that Raft can elect a leader
	recoveryTimeout     = 30 * time.Second        // its wait for silent nodes that may know a newer configuration
)

func (m *Machine) stepLeaderless(e Event) {
	switch e := e.(type) {
	case Tick:
		changed := m.followRaft(e)
		// A new node cannot discover a voter that is not a seed, and awaits contact only for contactTimeout.
		isUnlistedVoter := m.cfg.Elastic && m.isVoter() && !slices.Contains(m.local.SeedAddrs, m.cfg.Self.Name())
		isPollDue := isUnlistedVoter || m.since(m.leaderlessSince) >= leaderlessPollDelay
		if changed || !isPollDue {
			return
		}
		also := m.memberTargets()
		m.nextPromise.unconfirmed = false
		if m.nextPromise.isHeld() {
			also = append(also, m.nextPromise.to.Name()) // it may be neither a member nor a seed
		}
		m.emit(PollMembers{Also: also})
	case Polled:
		m.inSeeds = m.inSeeds || e.FoundSelf
		if e.at(m.nextPromise.to.Name()).Outcome == Restarting && m.since(m.consentedAt) < recoveryTimeout {
			m.emit(SuspendVoting{For: consentTTL}) // the recovering node is still writing its data to disk
		}
		if m.since(m.leaderlessSince) < electionGracePeriod {
			return
		}
		m.emit(ReportQuorum{})
		s := m.survey(&e)
		wasReplaced := m.trackSuccessor(s)
		switch {
		case wasReplaced:
			m.restart(ErrReplaced)
		case m.wasRemoved(s):
			m.restart(errs.ErrRemoved)
		default:
			m.judgeQuorum(s)
		}
	}
}

// wasRemoved reports whether the leader's configuration lacks this node. Only the leader can tell: a follower may lack
// the entry that adds it.
func (m *Machine) wasRemoved(s *survey) bool {
	return s.any(func(r Peer) bool { return r.Cluster == m.cluster && r.Leader == r.ID && !r.KnowsSender })
}

// judgeQuorum decides whether to wait for an election, to recover, or to abandon the cluster.
func (m *Machine) judgeQuorum(s *survey) {
	voters := s.newestVoters()
	for _, id := range voters {
		if !slices.Contains(m.local.Members, id) {
			m.contacts.add(m.now, id.Name())
		}
	}
	isDeadlocked := s.presumeLost(voters)
	count := s.countVoters(m.cluster, voters)
	awaitsSilent := m.awaitSilent(s, voters, finalDecision(count) != quorum.Wait)
	switch decision := count.Decide(!awaitsSilent); {
	case count.Unresponsive == 0 && s.isUncommitted(voters): // no surviving voter has received a log
		m.abandon(s, voters)
	case decision == quorum.Wait && !isDeadlocked:
		m.warnOfOtherCluster(s)
	case s.any(s.followsOtherLeader):
		m.yieldToOtherCluster(s, voters)
	case decision == quorum.Abandon, s.isEmpty(), s.hasYoungerCluster():
		m.abandon(s, voters)
	case isDeadlocked || !s.hasCurrentSurvivor(voters):
		m.recoverOrWait(s, voters, RecoverNewestLog)
	default:
		m.recoverOrWait(s, voters, RecoverClean)
	}
}

func (m *Machine) warnOfOtherCluster(s *survey) {
	if other, ok := s.find(s.followsOtherLeader); ok {
		m.warnf("split_brain", "%s belongs to another cluster, %v, but this node belongs to %v, "+
			"which has no leader", other.ID.Name(), other.Cluster, m.cluster)
	}
}

// yieldToOtherCluster restarts this node, so that it joins the cluster that has a leader.
func (m *Machine) yieldToOtherCluster(s *survey, voters []transport.NodeID) {
	other, _ := s.find(s.followsOtherLeader)
	if other.Leader.Incarnation() == m.nextPromise.to.Incarnation() { // this node consented to that recovery
		m.restart(ErrReplaced)
		return
	}
	m.abandon(s, voters)
}

// recoverOrWait starts a recovery, or leaves it to a node that is better suited.
func (m *Machine) recoverOrWait(s *survey, voters []transport.NodeID, mode RecoveryMode) {
	canRecover := func(r Peer) bool { return s.canRecover(r, mode) && !m.local.LastLog.After(r.LastLog) }
	switch {
	case !m.local.HasState && s.any(canRecover): // a restart of this node would count as another loss
	case !m.local.HasState:
		m.abandon(s, voters)
	case mode == RecoverClean && !m.isVoter(): // a surviving voter recovers
	default:
		m.considerRecovery(s, voters, mode)
	}
}

// A silence is a node's failure to respond since a poll showed that no leader can be elected.
type silence struct {
	addr     string
	survivor bool // the node is a voter that is not lost; if it was presumed lost before, its timer restarts
	since    time.Time
}

// awaitSilent reports whether to wait for a silent node, which may hold the only copy of a write or know a newer
// configuration. Each gets the full recoveryTimeout, so that one missed poll drops no data. There is no point in
// waiting if a majority already follows another cluster's leader.
func (m *Machine) awaitSilent(s *survey, voters []transport.NodeID, quorumLost bool) (wait bool) {
	addrs := slices.Compact(slices.Sorted(slices.Values(slices.Concat(m.memberTargets(), s.Seeds))))
	previous := m.silences
	m.silences = nil
	for _, addr := range addrs {
		if !s.isSilent(addr) || m.hasLeft(s, addr) {
			continue
		}
		current := silence{addr: addr, since: m.now}
		current.survivor = slices.ContainsFunc(voters, func(id transport.NodeID) bool {
			return id.Name() == addr && !s.isLost(m.cluster, id)
		})
		i := slices.IndexFunc(previous, func(t silence) bool {
			return t.addr == addr && (t.survivor || !current.survivor)
		})
		if i >= 0 { // even if this poll misses the loss of the quorum, because a lost voter never returns
			current = previous[i]
		}
		if i >= 0 || quorumLost {
			m.silences = append(m.silences, current)
		}
		wait = wait || m.since(current.since) <= recoveryTimeout
	}
	return wait && len(s.peers(s.followsOtherLeader)) < quorum.Majority(len(addrs))
}

// hasLeft reports whether a seed address is only a remnant of a pod that has left the cluster. DNS caches list it
// for a while, and the seeds then keep it for another minute.
func (m *Machine) hasLeft(s *survey, addr string) bool {
	if !m.cfg.Elastic || m.cfg.Durable || slices.Contains(m.memberTargets(), addr) {
		return false
	}
	_, isListed := s.Listing[addr]
	return !isListed || slices.Contains(m.formerMembers, addr)
}

// memberTargets returns the addresses of the cluster's nodes. The configuration may be too old to list all of them,
// or uncommitted.
func (m *Machine) memberTargets() []string {
	return slices.Concat(names(m.local.Members), m.contacts.addrs(m.now), m.removed)
}

// abandon drops the node's data.
func (m *Machine) abandon(s *survey, voters []transport.NodeID) {
	// Voters that abandoned the cluster before this node did are not the cause.
	crashed := s.countVoters(m.cluster, slices.DeleteFunc(slices.Clone(voters), func(id transport.NodeID) bool {
		return s.at(id.Name()).Abandoned == m.cluster
	})).Lost
	m.abandoned = m.cluster
	m.hasAbandoned = true
	m.restart(LossError(fmt.Sprintf("cluster %v has lost its quorum: %d of the %d voters %v restarted "+
		"without their data or are presumed dead", m.cluster, crashed, len(voters), voters)))
}

// trackSuccessor remembers a member of any cluster that was recovered from this node's. It reports whether there is
// one, and this node's cluster has had no leader since.
func (m *Machine) trackSuccessor(s *survey) (wasReplaced bool) {
	successor, ok := s.find(func(r Peer) bool {
		return r.Cluster != 0 && r.Cluster != m.cluster && slices.Contains(r.Replaced, m.cluster) &&
			!slices.Contains(m.local.SplitBrain, r.Cluster)
	})
	if ok {
		m.contacts.add(m.now, successor.ID.Name())
	}
	return ok && !s.any(s.followsOwnLeader)
}
