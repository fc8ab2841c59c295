package lifecycle

import (
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// A survey is the result of a poll, together with what this node knows at that moment. It tells which voters are
// lost, and whether the others can elect a leader or recover. It lasts for one step.
type survey struct {
	*Polled
	now     time.Time
	cfg     Config
	cluster transport.ClusterID // this node's, or 0
	local   Observed

	presumedLost []transport.NodeID // see [survey.presumeLost]
}

// peers returns the other nodes that responded and match, each once.
func (s *survey) peers(match func(Peer) bool) (peers []Peer) {
	for _, r := range s.Responses {
		isPeer := r.Outcome == Responded && r.ID != s.cfg.Self
		if isPeer && match(r.Peer) && !slices.ContainsFunc(peers, func(other Peer) bool { return other.ID == r.ID }) {
			peers = append(peers, r.Peer)
		}
	}
	return peers
}

// find returns the first of [survey.peers].
func (s *survey) find(match func(Peer) bool) (Peer, bool) {
	if peers := s.peers(match); len(peers) > 0 {
		return peers[0], true
	}
	return Peer{}, false
}

func (s *survey) any(match func(Peer) bool) bool { return len(s.peers(match)) > 0 }

// respondsAtSeed reports whether one of this node's seeds leads to r.
func (s *survey) respondsAtSeed(r Peer) bool {
	return slices.ContainsFunc(s.Seeds, func(addr string) bool { return s.at(addr).ID == r.ID })
}

func (s *survey) followsOwnLeader(r Peer) bool { return r.Cluster == s.cluster && r.Leader != "" }

func (s *survey) followsOtherLeader(r Peer) bool {
	return r.Cluster != 0 && r.Cluster != s.cluster && r.Leader != ""
}

func (s *survey) awaitsVote(r Peer) bool {
	return r.Cluster != 0 && slices.Contains(r.Voters, s.cfg.Self)
}

// finalDecision is the rule in the package comment, with all waits over.
func finalDecision(c quorum.Voters) quorum.Decision { return c.Decide(true) }

// isViable reports whether the cluster of member may still elect a leader or recover. Only its members give up on a
// silent voter, because they alone have waited for it.
func (s *survey) isViable(member Peer) bool {
	c := s.countVoters(member.Cluster, member.Voters)
	c.Unresponsive = 0
	return finalDecision(c) != quorum.Abandon
}

// countVoters classifies the voters of a cluster as lost, unresponsive or alive.
func (s *survey) countVoters(cluster transport.ClusterID, voters []transport.NodeID) quorum.Voters {
	c := quorum.Voters{All: len(voters)}
	for _, id := range voters {
		switch r := s.at(id.Name()); {
		case s.isLost(cluster, id):
			c.Lost++
		case r.Outcome != Responded && id != s.cfg.Self:
			c.Unresponsive++
		}
	}
	return c
}

// isLost reports whether a voter will never vote in the cluster again. With data directories, another node at its
// address proves nothing, because the DNS record of the voter's host name may be stale.
func (s *survey) isLost(cluster transport.ClusterID, voter transport.NodeID) bool {
	switch r := s.at(voter.Name()); {
	case slices.Contains(s.presumedLost, voter): // it exited, or DeadTimeout expired
		return true
	case voter.Name() == s.cfg.Self.Name(): // this node, or its predecessor
		return voter != s.cfg.Self
	case r.Reserved == voter.Incarnation() && r.Outcome == Responded: // it has yet to start
		return false
	case r.Outcome == Foreign: // another deployment took over its address
		return s.isDisplaced(voter)
	case r.Outcome != Responded: // it may run behind a network partition
		return false
	case r.ID.Incarnation() != voter.Incarnation(): // it restarted, or another node took over its address
		return r.ID.Name() == voter.Name() || !r.Durable
	case s.cluster == 0 || r.Cluster == cluster: // it is in the cluster, or this node is in none and cannot judge
		return false
	default: // it promised, but then entered another cluster, or ignores this node and so never will enter its own
		return r.Cluster != 0 || (cluster == s.cluster && slices.Contains(r.Ignored, s.cfg.Self.Incarnation()))
	}
}

// isDisplaced reports whether a node has exited for good, because one of another deployment has its address.
func (s *survey) isDisplaced(id transport.NodeID) bool {
	r := s.at(id.Name())
	return r.Outcome == Foreign && r.ID.Incarnation() != id.Incarnation() && !s.cfg.Durable
}

// isSilent reports whether addr may belong to a node that holds a log, but did not respond. With a data directory, a
// process that has exited may return, and its host name may then resolve to another IP address.
func (s *survey) isSilent(addr string) bool {
	o := s.at(addr).Outcome
	hasExited := o == Refused || o == Taken || slices.Contains(names(s.exitedVoters()), addr)
	mayHoldLog := s.cfg.Durable || !hasExited
	return addr != s.cfg.Self.Name() && o != Responded && mayHoldLog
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
func (s *survey) canElect() bool { return s.wouldWin(s.self()) || s.any(s.wouldWin) }

func (s *survey) wouldWin(candidate Peer) bool {
	if candidate.Cluster != s.cluster || !slices.Contains(candidate.Voters, candidate.ID) {
		return false
	}
	votes := 0
	for _, id := range candidate.Voters {
		if s.wouldVote(id, candidate) {
			votes++
		}
	}
	return votes >= quorum.Majority(len(candidate.Voters))
}

// wouldVote reports whether a voter responds, and has no newer log than the candidate.
func (s *survey) wouldVote(voter transport.NodeID, candidate Peer) bool {
	if voter == s.cfg.Self && s.local.LastLog.After(candidate.LastLog) {
		return false
	}
	return s.isAlive(voter) && !s.at(voter.Name()).LastLog.After(candidate.LastLog)
}

// isAlive reports whether a voter of this node's cluster is neither lost nor unresponsive.
func (s *survey) isAlive(voter transport.NodeID) bool {
	responds := voter == s.cfg.Self || s.at(voter.Name()).Outcome == Responded
	return responds && !s.isLost(s.cluster, voter)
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

// exitedVoters returns the voters that have refused a connection, and have not responded since.
//
// Without a data directory, such a voter is gone. Unless the seeds are elastic, it is expected to restart. But DNS can
// list a pod that never will, while its replacement waits for the cluster. A firewall can refuse connections too, so
// these voters count as lost only if the others hold every acknowledged write.
func (s *survey) exitedVoters() (exited []transport.NodeID) {
	if !s.cfg.Elastic || s.cfg.Durable {
		return nil
	}
	for _, v := range s.Voters {
		outcome := s.at(v.ID.Name()).Outcome
		if outcome == Refused || (outcome == Silent && v.HasRefused) {
			exited = append(exited, v.ID)
		}
	}
	return exited
}

// presumeLost decides which voters count as lost, although no successor has responded. Without that, the survivors
// would wait forever for a voter that never returns to its address. It reports whether the others are deadlocked.
//
// Weaker evidence suffices if the responding voters hold all acknowledged writes, because the silent ones are then no
// majority.
func (s *survey) presumeLost(voters []transport.NodeID) (isDeadlocked bool) {
	s.presumedLost = slices.Concat(s.exitedVoters(), s.deadVoters(s.isDispensable))
	if s.isDeadlocked(voters) {
		return true
	}
	if finalDecision(s.countVoters(s.cluster, voters)) != quorum.Recover {
		s.presumedLost = s.deadVoters(s.isGone)
	}
	return false
}

// deadVoters returns the voters that match, and have been silent for DeadTimeout.
func (s *survey) deadVoters(match func(VoterHealth) bool) (dead []transport.NodeID) {
	if s.cfg.DeadTimeout == 0 {
		return nil
	}
	for _, v := range s.Voters {
		if v.Silence > s.cfg.DeadTimeout && match(v) {
			dead = append(dead, v.ID)
		}
	}
	return dead
}

// isDispensable reports whether survivors that hold all acknowledged writes may continue without a silent voter.
//
// It is not enough that the survivors include the seeds. While the list changes, a and b may use the old one, and c and
// d the new, so both halves would recover.
func (s *survey) isDispensable(v VoterHealth) bool {
	if s.hasLostAddress(v) || s.isNonSeed(v) {
		return true
	}
	// While the seeds are being changed, each half of the cluster may be a quorum of its own list.
	seedsChanging := slices.ContainsFunc(s.Voters, s.isNonSeed)
	return s.cfg.silentSeedsAreLost && (s.at(v.ID.Name()).Outcome == Refused || !seedsChanging)
}

// isGone reports whether the survivors may drop their data for lack of a silent voter.
//
// Silence alone is no proof of death, however long it lasts: the only seed may be isolated, and would start over while
// x and y continue. Nor may a majority of the seeds a, b and c start over because only non-seed voters are missing.
// Suppose that b, c and x vote, and that b restarts, partitioned with a from the others. a and b would bootstrap while
// c and x continue. It is not even enough that all seeds respond. If a, b, c and x vote, a and b restart, x recovers,
// and c dies, then a and b would bootstrap, unaware of x.
func (s *survey) isGone(v VoterHealth) bool {
	switch {
	case s.cfg.Durable: // it may return with the data
		return false
	case s.hasLostAddress(v):
		return true
	case !s.isNonSeed(v): // a seed is expected to return
		return false
	default: // if any node may vote, it may be part of a quorum behind a network partition
		return s.at(v.ID.Name()).Outcome == Refused || !s.cfg.AnyMayVote
	}
}

// isNonSeed reports whether the seeds list a voter neither by its name nor by an alias.
func (s *survey) isNonSeed(v VoterHealth) bool {
	isListed := func(alias string) bool {
		return slices.Contains(s.local.SeedAddrs, alias) && !s.hasLostAlias(v, alias)
	}
	return !slices.Contains(s.local.SeedAddrs, v.ID.Name()) && !slices.ContainsFunc(v.Aliases, isListed)
}

// hasLostAlias reports whether an alias of a voter may lead to another node by now.
func (s *survey) hasLostAlias(v VoterHealth, alias string) bool {
	claimsAlias := func(other VoterHealth) bool {
		return other.ID.Name() != v.ID.Name() && (other.ID.Name() == alias || slices.Contains(other.Aliases, alias))
	}
	if alias == s.cfg.Self.Name() || slices.ContainsFunc(s.Voters, claimsAlias) {
		return true
	}
	switch r := s.at(alias); r.Outcome {
	case Taken: // the outcome of this node's own alias
		return v.ID != s.cfg.Self
	case Responded:
		return r.ID != v.ID
	default: // a voter that responds would do so at its alias too
		return r.Outcome == Foreign || v.Silence == 0
	}
}

// hasLostAddress reports whether another process has the address of a voter.
func (s *survey) hasLostAddress(v VoterHealth) bool {
	r := s.at(v.ID.Name())
	return r.Outcome == Taken || (r.ID.Incarnation() != 0 && r.ID.Incarnation() != v.ID.Incarnation())
}

// isNeededBy reports whether r, a member of this node's cluster, counts on its vote, or may lack writes that it holds.
func (s *survey) isNeededBy(r Peer) bool {
	lags := r.LastLog.Term < s.local.LastLog.Term || s.local.hasChangeAfter(r.LastLog)
	return r.Cluster == s.cluster && (s.awaitsVote(r) || (len(r.Voters) > 0 && lags))
}
