package lifecycle

import (
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// Outcome is what a poll found at an address.
type Outcome uint8

// The outcomes.
const (
	Silent     Outcome = iota // nothing is known: the process may run behind a network partition
	Responded                 // a node of this deployment
	Refused                   // no process listens
	Restarting                // a node that rejects requests, as it does between two incarnations
	Taken                     // a node with another name, where a member was expected
	Foreign                   // a node of another deployment
)

// A Response is the result of polling one address. Peer is set if the node Responded, and its incarnation may be
// if it is Foreign.
type Response struct {
	Addr    string
	Outcome Outcome
	Peer
}

// VoterHealth is a voter's row in the health table.
type VoterHealth struct {
	ID      transport.NodeID
	Addr    string        // differs from Name if the voter moved with its data directory
	Silence time.Duration // 0 if it responds
}

// poll emits a poll of the seeds and of the addresses in also.
func (m *Machine) poll(also ...string) {
	m.promise.unconfirmed = false
	m.emit(Poll{Also: also})
}

func names(ids []transport.NodeID) []string {
	all := make([]string, len(ids))
	for i, id := range ids {
		all[i] = id.Name()
	}
	return all
}

func idsOf(peers []Peer) []transport.NodeID {
	ids := make([]transport.NodeID, len(peers))
	for i, p := range peers {
		ids[i] = p.ID
	}
	return ids
}

func (p *Polled) at(addr string) Response {
	for i := range p.Responses {
		if p.Responses[i].Addr == addr {
			return p.Responses[i]
		}
	}
	return Response{}
}

// A survey is the result of a poll, together with what this node knows at that moment. It tells which voters are
// lost, and whether the others can elect a leader or recover. It lasts for one step.
type survey struct {
	*Polled
	now     time.Time
	cfg     Config
	cluster transport.ClusterID // this node's, or 0
	local   Observed

	presumedLost []transport.NodeID // see [survey.deadVoters]
}

func (m *Machine) survey(p *Polled) *survey {
	return &survey{Polled: p, now: m.now, cfg: m.cfg, cluster: m.cluster, local: m.local}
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

func (s *survey) followsOwnLeader(r Peer) bool { return r.Cluster == s.cluster && r.Leader != "" }

func (s *survey) followsOtherLeader(r Peer) bool {
	return r.Cluster != 0 && r.Cluster != s.cluster && r.Leader != ""
}

func (s *survey) awaitsVote(r Peer) bool {
	return r.Cluster != 0 && slices.Contains(r.Voters, s.cfg.Self)
}

// isCandidate reports whether r could be an initial member of a cluster that this node starts.
func (m *Machine) isCandidate(r Peer) bool {
	seeds := m.seeds()
	isEligible := r.Cluster == 0 && seeds.hasCompatibleSeeds(r) && seeds.isSeed(r)
	return isEligible && !slices.Contains(m.ignored, r.ID.Incarnation())
}

// safeDecision is the rule in the package comment, with all waits over: recover only if no acknowledged write is lost.
func safeDecision(c quorum.Voters) quorum.Decision { return c.Decide(true, false) }

// isViable reports whether the cluster of member may still elect a leader or recover. Only its members give up on a
// silent voter, because they alone have waited for it.
func (s *survey) isViable(member Peer) bool {
	c := s.countVoters(member.Cluster, member.Voters)
	c.Unresponsive = 0
	return c.Decide(true, member.UncleanRecovery) != quorum.Abandon
}

// countVoters classifies the voters of a cluster as lost, unresponsive or alive.
//
// A voter that was rolled back to an older release restarts empty, but can return with its data after an upgrade.
// It counts as unresponsive if counting it as lost would make the others drop their data.
func (s *survey) countVoters(cluster transport.ClusterID, voters []transport.NodeID) quorum.Voters {
	c := quorum.Voters{All: len(voters)}
	rolledBack := 0
	for _, id := range voters {
		switch r := s.at(id.Name()); {
		case s.isLost(cluster, id):
			c.Lost++
			if r.HasNewerData {
				rolledBack++
			}
		case r.Outcome != Responded && id != s.cfg.Self:
			c.Unresponsive++
		}
	}
	if safeDecision(c) == quorum.Abandon {
		c.Lost -= rolledBack
		c.Unresponsive += rolledBack
	}
	return c
}

// isLost reports whether a voter will never vote in the cluster again. With data directories, another node at its
// address proves nothing, because the voter may have moved.
func (s *survey) isLost(cluster transport.ClusterID, voter transport.NodeID) bool {
	switch r := s.at(voter.Name()); {
	case slices.Contains(s.presumedLost, voter): // DeadTimeout expired
		return true
	case voter.Name() == s.cfg.Self.Name(): // this node, or its predecessor
		return voter != s.cfg.Self
	case r.Reserved == voter.Incarnation() && r.Outcome == Responded: // it has yet to start
		return false
	case r.Outcome == Foreign: // another deployment took over its address
		return r.ID.Incarnation() != voter.Incarnation() && !s.cfg.Durable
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

// wasReplaced reports whether another cluster was recovered from this node's, which has had no leader since.
func (m *Machine) wasReplaced(s *survey) bool {
	successor, ok := s.find(func(r Peer) bool {
		return r.Cluster != 0 && r.Cluster != m.cluster && slices.Contains(r.Replaced, m.cluster) &&
			!slices.Contains(m.local.SplitBrain, r.Cluster)
	})
	if ok {
		m.contacts.add(m.now, successor.ID.Name())
	}
	return ok && !s.any(s.followsOwnLeader)
}

// contacts holds the addresses that a node without a leader polls in addition to its seeds: those of nodes whose
// cluster may not be reachable through the seeds.
type contacts []contact

type contact struct {
	addr string
	at   time.Time
}

const (
	contactTTL  = 2 * contactTimeout
	maxContacts = 16
)

// add records an address, or renews it. It copies the list, because copies of a [Machine] share it.
func (cs *contacts) add(now time.Time, addr string) {
	*cs = slices.DeleteFunc(slices.Clone(*cs), func(c contact) bool {
		return c.addr == addr || now.Sub(c.at) > contactTTL
	})
	if len(*cs) < maxContacts {
		*cs = append(*cs, contact{addr, now})
	}
}

// addrs returns the addresses that have not expired.
func (cs *contacts) addrs(now time.Time) (addrs []string) {
	for _, c := range *cs {
		if now.Sub(c.at) <= contactTTL {
			addrs = append(addrs, c.addr)
		}
	}
	return addrs
}

// enter records the cluster of this incarnation.
func (m *Machine) enter(cluster transport.ClusterID, reason string) {
	if m.cluster == 0 {
		m.cluster = cluster
		m.search = search{}
		m.emit(Enter{Cluster: cluster})
	}
	m.become(Joining, reason)
}
