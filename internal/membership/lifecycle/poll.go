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

// peers returns the other nodes that responded and match, each once.
func (m *Machine) peers(p *Polled, match func(Peer) bool) (peers []Peer) {
	for _, r := range p.Responses {
		isPeer := r.Outcome == Responded && r.ID != m.cfg.Self
		if isPeer && match(r.Peer) && !slices.ContainsFunc(peers, func(other Peer) bool { return other.ID == r.ID }) {
			peers = append(peers, r.Peer)
		}
	}
	return peers
}

// find returns the first of [Machine.peers].
func (m *Machine) find(p *Polled, match func(Peer) bool) (Peer, bool) {
	if peers := m.peers(p, match); len(peers) > 0 {
		return peers[0], true
	}
	return Peer{}, false
}

func (m *Machine) any(p *Polled, match func(Peer) bool) bool { return len(m.peers(p, match)) > 0 }

func (m *Machine) followsOwnLeader(p Peer) bool { return p.Cluster == m.cluster && p.Leader != "" }

func (m *Machine) followsOtherLeader(p Peer) bool {
	return p.Cluster != 0 && p.Cluster != m.cluster && p.Leader != ""
}

func (m *Machine) awaitsVote(p Peer) bool {
	return p.Cluster != 0 && slices.Contains(p.Voters, m.cfg.Self)
}

// isCandidate reports whether p could be an initial member of a cluster that this node starts.
func (m *Machine) isCandidate(p Peer) bool {
	return p.Cluster == 0 && m.hasCompatibleSeeds(p) && m.isSeed(p) && !slices.Contains(m.ignored, p.ID.Incarnation())
}

// safeDecision is the rule in the package comment, with all waits over: recover only if no acknowledged write is lost.
func safeDecision(c quorum.Voters) quorum.Decision { return c.Decide(true, false) }

// isViable reports whether the cluster of member may still elect a leader or recover. Only its members give up on a
// silent voter, because they alone have waited for it.
func (m *Machine) isViable(p *Polled, member Peer) bool {
	c := m.countVoters(p, member.Cluster, member.Voters)
	c.Unresponsive = 0
	return c.Decide(true, member.UncleanRecovery) != quorum.Abandon
}

// countVoters classifies the voters of a cluster as lost, unresponsive or alive.
//
// A voter that was rolled back to an older release restarts empty, but can return with its data after an upgrade.
// It counts as unresponsive if counting it as lost would make the others drop their data.
func (m *Machine) countVoters(p *Polled, cluster transport.ClusterID, voters []transport.NodeID) quorum.Voters {
	c := quorum.Voters{All: len(voters)}
	rolledBack := 0
	for _, id := range voters {
		switch r := p.at(id.Name()); {
		case m.isLost(p, cluster, id):
			c.Lost++
			if r.HasNewerData {
				rolledBack++
			}
		case r.Outcome != Responded && id != m.cfg.Self:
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
func (m *Machine) isLost(p *Polled, cluster transport.ClusterID, voter transport.NodeID) bool {
	switch r := p.at(voter.Name()); {
	case slices.Contains(p.presumedLost, voter): // DeadTimeout expired
		return true
	case voter.Name() == m.cfg.Self.Name(): // this node, or its predecessor
		return voter != m.cfg.Self
	case r.Reserved == voter.Incarnation() && r.Outcome == Responded: // it has yet to start
		return false
	case r.Outcome == Foreign: // another deployment took over its address
		return r.ID.Incarnation() != voter.Incarnation() && !m.cfg.Durable
	case r.Outcome != Responded: // it may run behind a network partition
		return false
	case r.ID.Incarnation() != voter.Incarnation(): // it restarted, or another node took over its address
		return r.ID.Name() == voter.Name() || !r.Durable
	case m.cluster == 0 || r.Cluster == cluster: // it is in the cluster, or this node is in none and cannot judge
		return false
	default: // it promised, but then entered another cluster, or ignores this node and so never will enter its own
		return r.Cluster != 0 || (cluster == m.cluster && slices.Contains(r.Ignored, m.cfg.Self.Incarnation()))
	}
}

// wasReplaced reports whether another cluster was recovered from this node's, which has had no leader since.
func (m *Machine) wasReplaced(p *Polled) bool {
	successor, ok := m.find(p, func(r Peer) bool {
		return r.Cluster != 0 && r.Cluster != m.cluster && slices.Contains(r.Replaced, m.cluster) &&
			!slices.Contains(m.local.SplitBrain, r.Cluster)
	})
	if ok {
		m.addContact(successor.ID.Name())
	}
	return ok && !m.any(p, m.followsOwnLeader)
}

// A contact is an address that a node without a leader polls in addition to its seeds.
type contact struct {
	addr string
	at   time.Time
}

const (
	contactTTL  = 2 * contactTimeout
	maxContacts = 16
)

// addContact records the address of a node whose cluster may not be reachable through the seeds.
func (m *Machine) addContact(addr string) {
	m.contacts = slices.DeleteFunc(slices.Clone(m.contacts), func(c contact) bool {
		return c.addr == addr || m.since(c.at) > contactTTL
	})
	if len(m.contacts) < maxContacts {
		m.contacts = append(m.contacts, contact{addr, m.now})
	}
}

func (m *Machine) contactAddrs() (addrs []string) {
	for _, c := range m.contacts {
		if m.since(c.at) <= contactTTL {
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
