package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/members"
	"github.com/inelpandzic/imdgo/internal/quorum"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/internal/wire"
)

// standsForSeveral reports whether a member stands for several nodes, so that their number is not
// known.
func standsForSeveral(list []string) bool { return slices.ContainsFunc(list, members.StandsForSeveral) }

func (m *Member) standsForSeveral() bool { return standsForSeveral(m.cfg.Members) }

// hasShortList reports whether the list only says where the cluster is, and not who votes.
func (m *Member) hasShortList() bool {
	return !m.standsForSeveral() && quorum.IsShort(len(m.cfg.Members))
}

// founders returns how many nodes of a list must agree to found a cluster.
func (m *Member) founders(list []string, expect int) int {
	if standsForSeveral(list) {
		return max(expect, 1)
	}
	return max(expect, quorum.Founders(len(list), m.cfg.MaxVoters))
}

// needed returns how many nodes of this node's list must agree to found a cluster.
func (m *Member) needed() int { return m.founders(m.cfg.Members, m.cfg.Expect) }

// maxFounders returns the maximum number of nodes that may run before there is a cluster.
func (m *Member) maxFounders() int {
	if m.standsForSeveral() {
		return 2*m.cfg.Expect - 1
	}
	return len(m.cfg.Members)
}

// isListed reports whether this node is one of the members, perhaps under another address.
func (m *Member) isListed(addrs []string, p pollResult) bool {
	return slices.Contains(addrs, m.home.Name) || slices.ContainsFunc(addrs, func(addr string) bool {
		return p.responses[addr].Incarnation == m.home.Incarnation && m.cfg.Seeds.IsHere(addr)
	})
}

// mayVote reports whether this node's list allows another node a vote. says is the node's own
// answer. It counts if the node has the same list, because only the node knows all of its
// addresses.
//
// The schedule that requires this: two nodes beyond the list join three listed ones, get votes, and
// die for good. Then one of the three restarts. Three of five voters are missing, and nobody would
// start the first two again.
func (m *Member) mayVote(name string, says bool, list []string) bool {
	return m.hasShortList() || slices.Contains(m.cfg.Seeds.Known(), name) || says && slices.Equal(list, m.names())
}

// electorate returns the limits for the votes.
func (m *Member) electorate() quorum.Electorate {
	if m.standsForSeveral() {
		return quorum.Electorate{Max: m.cfg.MaxVoters, Enough: m.needed(), Least: m.needed()}
	}
	return quorum.Electorate{Max: m.cfg.MaxVoters, Enough: quorum.Majority(len(m.cfg.Members))}
}

// names returns the list of members in the form in which nodes compare their lists. It is empty
// until this node has looked up the names.
func (m *Member) names() []string { return m.cfg.Seeds.Names() }

// followNames looks up the names of the members now and then, also while there is a leader. When
// the leader is gone, this node must know which voters still exist.
func (m *Member) followNames(ctx context.Context) {
	for ; m.standsForSeveral() && ctx.Err() == nil; wait.Pause(ctx, lookUpEvery) {
		m.cfg.Seeds.Addresses(ctx, lookUpEvery)
	}
}

// isOurs reports whether a node belongs to this node's service. A node without a list belongs to
// everybody who lists it, perhaps under another name. Nodes with different names of their clusters
// do not reach each other at all.
func (m *Member) isOurs(other settings) bool {
	own := m.home.Cluster()
	isMember := own != 0 && own == other.cluster
	return m.cfg.Named || isMember || other.listless || !m.cfg.Listed || quorum.SameService(other.members, m.names())
}

// agrees reports whether another node has the same settings for the members.
func (m *Member) agrees(other settings) bool {
	return slices.Equal(other.members, m.names()) && other.expect == m.cfg.Expect
}

// mayFoundWith reports whether two nodes may form a cluster together. Their lists can differ while
// they are being changed, see isEnough. A list that names many absent nodes must not keep the
// others from forming a cluster for ever.
func (m *Member) mayFoundWith(other settings) bool {
	longer := max(len(other.members), len(m.names()))
	return quorum.SameService(other.members, m.names()) &&
		(time.Since(m.began) < maxRecovery || 2*quorum.Common(other.members, m.names()) > longer)
}

// isEnough reports whether some nodes are enough to found a cluster: by the list of this node, and
// by the lists of all nodes that have answered.
//
// The schedule that requires this: the list a, b, c is being changed to b, c, d, and all nodes
// start at once. a and b are a majority of the old list, and c and d of the new one.
func (m *Member) isEnough(agree, answered []response) bool {
	if m.countListed(agree) < m.needed() {
		return false
	}
	return !slices.ContainsFunc(answered, func(r response) bool {
		if slices.Equal(r.Members, m.names()) {
			return r.Expect > m.needed() && m.countListed(agree) < r.Expect
		}
		n := 0
		for _, a := range agree {
			if slices.Contains(r.Members, a.Name) || a.Listed && slices.Equal(a.Members, r.Members) {
				n++
			}
		}
		return n < m.founders(r.Members, r.Expect)
	})
}

// isFounder reports whether a node without a cluster can found one with this node.
func (m *Member) isFounder(r response) bool {
	return m.mayFoundWith(r.settings()) && (r.Listed || m.countListed([]response{r}) > 0)
}

func (m *Member) countListed(nodes []response) (n int) {
	for _, r := range nodes {
		if slices.Contains(m.cfg.Seeds.Known(), r.Name) || r.Listed && slices.Equal(r.Members, m.names()) {
			n++
		}
	}
	return n
}

// self describes this node as one of those that agree.
func (m *Member) self() response {
	return response{Name: m.home.Name, Incarnation: m.home.Incarnation, Members: m.names(), Listed: m.listed.Load()}
}

// nameOf returns the address under which other nodes know a server.
func nameOf(s raft.Server) string {
	name, _, _ := wire.SplitAddress(s.Address) // an address that is not valid belongs to nobody
	return name
}
