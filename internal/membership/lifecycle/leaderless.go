package lifecycle

import (
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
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
		if m.followRaft(e) || m.since(m.leaderlessSince) < leaderlessPollDelay {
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
		switch {
		case m.wasReplaced(s):
			m.restart(ErrReplaced)
		case s.any(func(r Peer) bool { return r.Cluster == m.cluster && r.Leader == r.ID && !r.KnowsSender }):
			m.restart(errs.ErrRemoved) // only the leader can tell: a follower may lack the entry that adds this node
		default:
			m.judgeQuorum(s)
		}
	}
}

// judgeQuorum decides whether to wait for an election, to recover, or to abandon the cluster.
func (m *Machine) judgeQuorum(s *survey) {
	voters := s.newestVoters()
	for _, id := range voters {
		if !slices.Contains(m.local.Members, id) {
			m.contacts.add(m.now, id.Name())
		}
	}
	s.presumedLost = s.deadVoters(keepingData)
	deadlocked := s.isDeadlocked(voters)
	if !deadlocked && safeDecision(s.countVoters(m.cluster, voters)) != quorum.Recover {
		s.presumedLost = s.deadVoters(droppingData)
	}
	count := s.countVoters(m.cluster, voters)
	doneWaiting := !m.awaitSilent(s, voters, safeDecision(count) != quorum.Wait)
	other, hasOther := s.find(s.followsOtherLeader)
	decision := count.Decide(doneWaiting, m.cfg.UncleanRecovery)
	mode := RecoverClean
	if deadlocked || decision == quorum.RecoverUnclean || !s.hasCurrentSurvivor(voters) {
		mode = RecoverNewestLog
	}
	switch {
	case count.Unresponsive == 0 && s.isUncommitted(voters): // no surviving voter has received a log
		m.abandon(s, voters)
	case decision == quorum.Wait && !deadlocked:
		if hasOther {
			m.warnf("split_brain", "%s belongs to another cluster, %v, but this node belongs to %v, "+
				"which has no leader", other.ID.Name(), other.Cluster, m.cluster)
		}
	case hasOther && other.Leader.Incarnation() == m.nextPromise.to.Incarnation():
		m.restart(ErrReplaced)
	case hasOther, decision == quorum.Abandon, s.isEmpty(), s.hasYoungerCluster():
		m.abandon(s, voters)
	case !m.local.HasState: // it waits for a node that can recover, because its restart would count as another loss
		if !s.any(func(r Peer) bool { return s.canRecover(r, mode) && !m.local.LastLog.After(r.LastLog) }) {
			m.abandon(s, voters)
		}
	case mode == RecoverNewestLog || m.isVoter():
		m.considerRecovery(s, voters, mode)
	default: // a surviving voter recovers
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
		if !s.isSilent(addr) {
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

// isSilent reports whether addr may belong to a node that holds a log, but did not respond. With a data directory, a
// process that has exited may return, or may have moved.
func (s *survey) isSilent(addr string) bool {
	o := s.at(addr).Outcome
	hasExited := o == Refused || o == Taken
	mayHoldLog := s.cfg.Durable || !hasExited
	return addr != s.cfg.Self.Name() && o != Responded && mayHoldLog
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

// newestVoters returns the voters in the newest log of this node and the responding members. This node's own
// configuration may lack a promotion that saved the quorum. An uncommitted one counts only if there is no other.
func (s *survey) newestVoters() []transport.NodeID {
	voters := s.local.Voters
	last := protocol.LogPosition{}
	consider := func(v []transport.NodeID, at protocol.LogPosition) {
		if at.After(last) && len(v) > 0 && !s.isUncommitted(v) {
			voters = v
			last = at
		}
	}
	consider(s.local.Voters, s.local.LastLog)
	for _, r := range s.Responses {
		if r.Cluster == s.cluster {
			consider(r.Voters, r.LastLog)
		}
	}
	return voters
}

// isUncommitted reports whether a majority of the voters responds, and none of them holds their configuration. They
// cannot campaign with it, although they are a quorum.
func (s *survey) isUncommitted(voters []transport.NodeID) bool {
	c := s.countVoters(s.cluster, voters)
	return c.All-c.Lost-c.Unresponsive >= quorum.Majority(c.All) && !s.isKnownToSurvivor(voters)
}

// isDeadlocked reports whether the surviving voters are a quorum, but cannot elect a leader. An interrupted change of
// configuration can leave each of them with a log that is too old, or with a configuration in which it has no quorum.
// As a quorum, they hold every acknowledged write, and so does the newest log.
func (s *survey) isDeadlocked(voters []transport.NodeID) bool {
	c := s.countVoters(s.cluster, voters)
	return c.Unresponsive == 0 && c.All-c.Lost >= quorum.Majority(c.All) && s.isKnownToSurvivor(voters) &&
		!s.canElect()
}

// canElect reports whether this node or a responding member would win an election among the nodes that respond.
func (s *survey) canElect() bool {
	wins := func(r Peer) bool {
		c := s.countVoters(s.cluster, slices.DeleteFunc(slices.Clone(r.Voters), func(id transport.NodeID) bool {
			return (id == s.cfg.Self && s.local.LastLog.After(r.LastLog)) || s.at(id.Name()).LastLog.After(r.LastLog)
		}))
		return r.Cluster == s.cluster && slices.Contains(r.Voters, r.ID) &&
			c.All-c.Lost-c.Unresponsive >= quorum.Majority(len(r.Voters))
	}
	return wins(s.self()) || s.any(wins)
}

// self describes this node's log as a poll would.
func (s *survey) self() Peer {
	return Peer{ID: s.cfg.Self, Cluster: s.cluster, Voters: s.local.Voters, LastLog: s.local.LastLog}
}

// hasCurrentSurvivor reports whether the newest log of a responding voter holds the newest configuration. If not, the
// voter may not know that it must recover, or only a non-voter may have the latest writes. Equal voters alone prove
// nothing, because a later leader may have repeated an uncommitted change, or two changes may cancel out.
func (s *survey) hasCurrentSurvivor(voters []transport.NodeID) bool {
	var newest Peer
	var term uint64
	for _, r := range append(s.peers(func(r Peer) bool { return r.Cluster == s.cluster }), s.self()) {
		term = max(term, r.LastLog.Term)
		if slices.Contains(voters, r.ID) && !newest.LastLog.After(r.LastLog) {
			newest = r
		}
	}
	return slices.Equal(newest.Voters, voters) && newest.LastLog.Term == term && !s.local.hasChangeAfter(newest.LastLog)
}

// hasChangeAfter reports whether this node's log holds an uncommitted change of configuration that a log ending at last
// lacks. Until that change, this node may have been a voter, and acknowledged writes that the other log also lacks.
func (o *Observed) hasChangeAfter(last protocol.LogPosition) bool {
	return o.LastLog.After(last) && o.PendingChange > last.Index
}

// isKnownToSurvivor reports whether a responding voter holds their configuration in its own log.
func (s *survey) isKnownToSurvivor(voters []transport.NodeID) bool {
	knows := func(r Peer) bool { return slices.Contains(voters, r.ID) && slices.Equal(r.Voters, voters) }
	return knows(s.self()) || s.any(knows)
}

// hasHadLeader reports whether a log holds more than the initial configuration.
func hasHadLeader(last protocol.LogPosition) bool {
	return last.After(protocol.LogPosition{Index: 1, Term: 1})
}

// isEmpty reports whether the cluster has never had a leader, as far as this node and the responding members know.
// Recovering it would save nothing, and could displace a cluster with data.
func (s *survey) isEmpty() bool {
	return !hasHadLeader(s.local.LastLog) &&
		!s.any(func(r Peer) bool { return r.Cluster == s.cluster && hasHadLeader(r.LastLog) })
}

// canRecover reports whether r holds the state of this node's cluster, knows no leader, and may recover in a mode.
func (s *survey) canRecover(r Peer, mode RecoveryMode) bool {
	holdsState := r.Cluster == s.cluster && !r.OutOfService
	isEligible := mode == RecoverNewestLog || slices.Contains(r.Voters, r.ID)
	return holdsState && r.Leader == "" && isEligible
}

// hasYoungerCluster reports whether a younger cluster is viable. It can only have started after this node's had lost
// its quorum, so its data is more recent.
func (s *survey) hasYoungerCluster() bool {
	return s.any(func(r Peer) bool {
		isYounger := r.Cluster > s.cluster && r.Cluster.IsProvisional() == s.cluster.IsProvisional() &&
			!slices.Contains(s.local.Replaced, r.Cluster)
		return isYounger && hasHadLeader(r.LastLog) && s.isViable(r)
	})
}

const keepingData, droppingData = true, false // the values of lossless

// deadVoters returns the voters that count as lost after DeadTimeout, although no successor has responded. Without
// that, the survivors would wait forever for a voter that never returns to its address.
//
// A voter is presumed lost unless it could still be part of a quorum behind a network partition, or return with
// data that the survivors are about to drop. lossless selects the weaker conditions that suffice if the responding
// voters hold all acknowledged writes, so that the silent ones are no majority.
func (s *survey) deadVoters(lossless bool) (dead []transport.NodeID) {
	if s.cfg.DeadTimeout == 0 || (s.cfg.Durable && !lossless) {
		return nil
	}
	isSeed := func(v VoterHealth) bool { return slices.Contains(s.local.SeedAddrs, v.Addr) }
	// While the seeds are being changed, each half of the cluster may be a quorum of its own list.
	seedsChanging := slices.ContainsFunc(s.Voters, func(v VoterHealth) bool { return !isSeed(v) })
	for _, v := range s.Voters {
		r := s.at(v.Addr)
		lost := r.Outcome == Taken || (r.ID.Incarnation() != 0 && r.ID.Incarnation() != v.ID.Incarnation())
		if !lost && isSeed(v) { // a seed is expected to return
			lost = lossless && s.cfg.silentSeedsAreLost && (r.Outcome == Refused || !seedsChanging)
		} else if !lost {
			lost = lossless || r.Outcome == Refused || !s.cfg.AnyMayVote
		}
		if lost && v.Silence > s.cfg.DeadTimeout {
			dead = append(dead, v.ID)
		}
	}
	return dead
}
