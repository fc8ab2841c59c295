package membership

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// list draws the conclusions from the user's list of members.
type list struct{ *core }

// standsForSeveral reports whether a member stands for several nodes, so that their number is not
// known.
func standsForSeveral(list []string) bool {
	return slices.ContainsFunc(list, discovery.StandsForSeveral)
}

func (l *list) standsForSeveral() bool { return standsForSeveral(l.cfg.Members) }

// hasShortList reports whether the list only says where the cluster is, and not who votes.
func (l *list) hasShortList() bool {
	return !l.standsForSeveral() && quorum.IsShort(len(l.cfg.Members))
}

// founders returns how many nodes of a list must agree to found a cluster.
func (l *list) founders(list []string, expect int) int {
	if standsForSeveral(list) {
		return max(expect, 1)
	}
	return max(expect, quorum.Founders(len(list), l.cfg.MaxVoters))
}

// needed returns how many nodes of this node's list must agree to found a cluster.
func (l *list) needed() int { return l.founders(l.cfg.Members, l.cfg.Expect) }

// maxFounders returns the maximum number of nodes that may run before there is a cluster.
func (l *list) maxFounders() int {
	if l.standsForSeveral() {
		return 2*l.cfg.Expect - 1
	}
	return len(l.cfg.Members)
}

// isListed reports whether this node is one of the members, perhaps under another address.
func (l *list) isListed(addrs []string, p pollResult) bool {
	return slices.Contains(addrs, l.home.Name) || slices.ContainsFunc(addrs, func(addr string) bool {
		isSelf := p.responses[addr].Incarnation == l.home.Incarnation || errors.Is(p.errors[addr], rpc.ErrSelf)
		return isSelf && l.cfg.Seeds.IsHere(addr)
	})
}

// mayVote reports whether this node's list allows another node a vote. says is the node's own
// answer. It counts if the node has the same list, because only the node knows all of its
// addresses.
//
// The schedule that requires this: two nodes beyond the list join three listed ones, get votes, and
// die for good. Then one of the three restarts. Three of five voters are missing, and nobody would
// start the first two again.
func (l *list) mayVote(name string, says bool, list []string) bool {
	return l.hasShortList() || slices.Contains(l.cfg.Seeds.Known(), name) || says && slices.Equal(list, l.names())
}

// electorate returns the limits for the votes.
func (l *list) electorate() quorum.Electorate {
	e := quorum.Electorate{Max: l.cfg.MaxVoters, Enough: quorum.Majority(len(l.cfg.Members)), Seeds: l.maxFounders()}
	if l.standsForSeveral() {
		e.Enough, e.Least = l.needed(), l.needed()
	}
	return e
}

// names returns the list of members in the form in which nodes compare their lists. It is empty
// until this node has looked up the names.
func (l *list) names() []string { return l.cfg.Seeds.Names() }

// followNames looks up the names of the members now and then, also while there is a leader. When
// the leader is gone, this node must know which voters still exist.
func (l *list) followNames(ctx context.Context) {
	for ; l.standsForSeveral() && ctx.Err() == nil; wait.Pause(ctx, lookUpEvery) {
		l.cfg.Seeds.Addresses(ctx, lookUpEvery)
	}
}

// isOurs reports whether a node belongs to this node's service. A node without a list belongs to
// everybody who lists it, perhaps under another name. Nodes with different names of their clusters
// do not reach each other at all.
func (l *list) isOurs(other *Header) bool {
	own := l.home.Cluster()
	isMember := own != 0 && own == other.Cluster
	return l.cfg.Named || isMember || other.NoSeeds || !l.cfg.Listed || quorum.SameService(other.Seeds, l.names())
}

// agrees reports whether another node has the same settings for the members.
func (l *list) agrees(other *Header) bool {
	return slices.Equal(other.Seeds, l.names()) && other.BootstrapQuorum == l.cfg.Expect
}

// mayFoundWith reports whether two nodes may form a cluster together. Their lists can differ while
// they are being changed, see isEnough. A list that names many absent nodes must not keep the
// others from forming a cluster for ever.
func (l *list) mayFoundWith(other *Header) bool {
	longer := max(len(other.Seeds), len(l.names()))
	return quorum.SameService(other.Seeds, l.names()) &&
		(time.Since(l.began) < maxRecovery || 2*quorum.Common(other.Seeds, l.names()) > longer)
}

// isEnough reports whether some nodes are enough to found a cluster: by the list of this node, and
// by the lists of all nodes that have answered.
//
// The schedule that requires this: the list a, b, c is being changed to b, c, d, and all nodes
// start at once. a and b are a majority of the old list, and c and d of the new one.
func (l *list) isEnough(agree, answered []candidate) bool {
	if l.countListed(agree) < l.needed() {
		return false
	}
	return !slices.ContainsFunc(answered, func(r candidate) bool {
		if slices.Equal(r.Seeds, l.names()) {
			return r.BootstrapQuorum > l.needed() && l.countListed(agree) < r.BootstrapQuorum
		}
		n := 0
		for _, a := range agree {
			if slices.Contains(r.Seeds, a.Name) || a.InSeeds && slices.Equal(a.Seeds, r.Seeds) {
				n++
			}
		}
		return n < l.founders(r.Seeds, r.BootstrapQuorum)
	})
}

// isFounder reports whether a node without a cluster can found one with this node.
func (l *list) isFounder(r candidate) bool {
	return l.mayFoundWith(&r.Header) && (r.InSeeds || l.countListed([]candidate{r}) > 0)
}

func (l *list) countListed(nodes []candidate) (n int) {
	for _, r := range nodes {
		if slices.Contains(l.cfg.Seeds.Known(), r.Name) || r.InSeeds && slices.Equal(r.Seeds, l.names()) {
			n++
		}
	}
	return n
}

// self describes this node as one of those that agree.
func (l *list) self() candidate {
	return candidate{l.header(), l.voterInfo()}
}

// nameOf returns the address under which other nodes know a server.
func nameOf(s raft.Server) string {
	name, _, _ := transport.SplitAddress(s.Address) // an address that is not valid belongs to nobody
	return name
}

// lookUpPause is the minimum time between two look-ups of the members' names while nodes are
// missing.
const lookUpPause = time.Second

func (l *list) seeds(ctx context.Context) []string { return l.cfg.Seeds.Addresses(ctx, lookUpPause) }

// everyAddress returns the addresses of all members of the cluster, and those that the user has
// listed.
func (l *list) everyAddress(ctx context.Context) []string {
	all := slices.Concat(addresses(l.home, func(raft.Server) bool { return true }),
		l.cfg.Seeds.Addresses(ctx, lookUpPause))
	slices.Sort(all)
	return slices.Compact(all)
}

func (l *list) isSelfListed() bool { return l.mayVote(l.home.Name, l.listed.Load(), l.names()) }
