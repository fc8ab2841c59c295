package membership

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// policy returns the policy of a node with the given seeds and configured bootstrap quorum.
func (s *Settings) policy(seeds []string, quorum int) lifecycle.Policy {
	return lifecycle.NewPolicy(lifecycle.Seeds{Len: len(seeds), Dynamic: slices.ContainsFunc(seeds, discovery.IsDynamic),
		Quorum: quorum, MaxVoters: s.MaxVoters, FixedAddress: s.FixedAddress})
}

// seedPolicy applies the policy to the current seeds.
type seedPolicy struct {
	*core
	lifecycle.Policy
}

// mayVote reports whether the named node is eligible to be a voter. Unless the seed list is short, only seeds are,
// because no other node is restarted after it dies. claimsSeed is the node's own claim to be a seed, and seeds is its
// seed list. The claim is trusted if both nodes list the same seeds, because only the node knows all its addresses.
func (sp *seedPolicy) mayVote(name string, claimsSeed bool, seeds []string) bool {
	return sp.AnyMayVote || slices.Contains(sp.cfg.Seeds.Known(), name) || claimsSeed &&
		slices.Equal(seeds, sp.names())
}

func (sp *seedPolicy) selfMayVote() bool {
	return sp.mayVote(sp.metadata.Name, sp.status().IsSeed, sp.names())
}

// names returns the seeds in the form in which nodes compare them. It is empty until they have been
// resolved.
func (sp *seedPolicy) names() []string { return sp.cfg.Seeds.Names() }

// refreshLoop periodically resolves dynamic seeds, even while there is a leader. When the leader is lost,
// this node must already know which voters still exist.
func (sp *seedPolicy) refreshLoop(ctx context.Context) {
	for ; sp.Dynamic && ctx.Err() == nil; wait.Sleep(ctx, lookupInterval) {
		sp.cfg.Seeds.Addresses(ctx, lookupInterval)
	}
}

// sameDeployment reports whether another node is configured to be in the same cluster as this one. A node
// without seeds matches any node that contacts it, because that node may list it under another name. If the
// cluster is named, every node matches, because nodes with different cluster names cannot connect at all.
func (sp *seedPolicy) sameDeployment(other *Header) bool {
	own := sp.metadata.Cluster()
	isMember := own != 0 && own == other.Cluster
	return sp.cfg.HasClusterName || isMember || other.NoSeeds || !sp.cfg.HasSeeds ||
		quorum.SameDeployment(other.Seeds, sp.names())
}

// nameOf returns the address under which other nodes know a server.
func nameOf(s raft.Server) string {
	name, _, _ := transport.SplitAddress(s.Address) // an invalid address yields no name
	return name
}

// minLookupInterval is the minimum time between DNS lookups of the seeds while nodes are missing.
const minLookupInterval = time.Second

// hasDynamicSeed reports whether any seed is dynamic, that is, starts with a dns: or srv: prefix and resolves to an
// unknown number of nodes.
func hasDynamicSeed(seeds []string) bool {
	return slices.ContainsFunc(seeds, discovery.IsDynamic)
}

func (sp *seedPolicy) isDynamic() bool { return hasDynamicSeed(sp.cfg.Members) }

// hasFewSeeds reports whether there are fewer than three static seeds, too few to determine the voters. The
// seeds then only serve to find the cluster, and any member may vote.
func (sp *seedPolicy) hasFewSeeds() bool {
	return !sp.isDynamic() && quorum.IsShort(len(sp.cfg.Members))
}

// quorumFor returns the bootstrap quorum of a node with the given seeds and configured quorum.
func (sp *seedPolicy) quorumFor(seeds []string, configured int) int {
	if hasDynamicSeed(seeds) {
		return max(configured, 1)
	}
	return max(configured, quorum.BootstrapQuorum(len(seeds), sp.cfg.MaxVoters))
}

// bootstrapQuorum returns how many seeds must agree to bootstrap a cluster.
func (sp *seedPolicy) bootstrapQuorum() int {
	return sp.quorumFor(sp.cfg.Members, sp.cfg.BootstrapQuorum)
}

// maxNodes returns the maximum number of nodes that the seeds may resolve to before a cluster exists. For
// dynamic seeds, it assumes that the bootstrap quorum is a majority of them.
func (sp *seedPolicy) maxNodes() int {
	if sp.isDynamic() {
		return 2*sp.cfg.BootstrapQuorum - 1
	}
	return len(sp.cfg.Members)
}

// containsSelf reports whether one of addrs is this node, possibly under an alias.
func (sp *seedPolicy) containsSelf(addrs []string, p pollResult) bool {
	return slices.Contains(addrs, sp.metadata.Name) || slices.ContainsFunc(addrs, func(addr string) bool {
		isSelf := p.responses[addr].Incarnation == sp.metadata.Incarnation || errors.Is(p.errors[addr], rpc.ErrSelf)
		return isSelf && sp.cfg.Seeds.IsLocal(addr)
	})
}

// sameSettings reports whether another node uses the same seeds and bootstrap quorum.
func (sp *seedPolicy) sameSettings(other *Header) bool {
	return slices.Equal(other.Seeds, sp.names()) && other.BootstrapQuorum == sp.cfg.BootstrapQuorum
}

// canBootstrapWith reports whether this node may bootstrap a cluster with another. Their seeds can differ
// during a reconfiguration; see hasQuorum. Once this node has run for recoveryTimeout, the shared seeds must
// also be a majority of the longer list. Otherwise a node that lists many absent seeds would block the
// others' bootstrap forever.
func (sp *seedPolicy) canBootstrapWith(other *Header) bool {
	longer := max(len(other.Seeds), len(sp.names()))
	return quorum.SameDeployment(other.Seeds, sp.names()) &&
		(time.Since(sp.startTime) < recoveryTimeout || 2*quorum.Overlap(other.Seeds, sp.names()) > longer)
}

// hasQuorum reports whether the agreed nodes form a bootstrap quorum, both by this node's seed list and by
// the seed list of every node that responded.
//
// Checking one list is not enough. Scenario: the seeds are being changed from A, B, C to B, C, D, and all
// nodes start at the same time. A and B are a majority of the old seeds, and C and D of the new, so each
// pair would bootstrap a cluster.
func (sp *seedPolicy) hasQuorum(agreed, responded []candidate) bool {
	if sp.countSeeds(agreed) < sp.bootstrapQuorum() {
		return false
	}
	return !slices.ContainsFunc(responded, func(r candidate) bool {
		if slices.Equal(r.Seeds, sp.names()) {
			return r.BootstrapQuorum > sp.bootstrapQuorum() && sp.countSeeds(agreed) < r.BootstrapQuorum
		}
		n := 0
		for _, a := range agreed {
			if slices.Contains(r.Seeds, a.Name) || a.InSeeds && slices.Equal(a.Seeds, r.Seeds) {
				n++
			}
		}
		return n < sp.quorumFor(r.Seeds, r.BootstrapQuorum)
	})
}

// isCandidate reports whether a node without a cluster can bootstrap one with this node.
func (sp *seedPolicy) isCandidate(r candidate) bool {
	return sp.canBootstrapWith(&r.Header) && (r.InSeeds || sp.countSeeds([]candidate{r}) > 0)
}

// countSeeds returns how many of nodes are among this node's seeds.
func (sp *seedPolicy) countSeeds(nodes []candidate) (n int) {
	for _, r := range nodes {
		if slices.Contains(sp.cfg.Seeds.Known(), r.Name) || r.InSeeds && slices.Equal(r.Seeds, sp.names()) {
			n++
		}
	}
	return n
}

// self returns this node as a candidate.
func (sp *seedPolicy) self() candidate {
	return candidate{sp.header(), sp.voterInfo()}
}

func (sp *seedPolicy) addresses(ctx context.Context) []string {
	return sp.cfg.Seeds.Addresses(ctx, minLookupInterval)
}

// allAddresses returns the addresses of all members and seeds.
func (sp *seedPolicy) allAddresses(ctx context.Context) []string {
	all := slices.Concat(addresses(sp.metadata, func(raft.Server) bool { return true }),
		sp.cfg.Seeds.Addresses(ctx, minLookupInterval))
	slices.Sort(all)
	return slices.Compact(all)
}
