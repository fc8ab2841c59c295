package lifecycle

import (
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// ListingWindow is how long an address stays in [Polled.Listing] once DNS omits it: as long as a new node waits anyway.
const ListingWindow = contactTimeout

// SeedConfig describes a seed list.
type SeedConfig struct {
	Len          int  // the number of entries; 0 for a node that does not listen
	Dynamic      bool // an entry resolves to any number of nodes, through DNS
	Quorum       int  // the configured bootstrap quorum, or 0
	MaxVoters    int
	FixedAddress bool // other nodes can know this node's address before it starts
}

// Policy holds the rules that differ between the three kinds of seeds: a short list of one or two addresses, a
// full list, and DNS.
type Policy struct {
	BootstrapQuorum int                // the number of seeds that must take part in a bootstrap
	Voters          quorum.VoterPolicy // chooses the voters of a running cluster
	// AnyMayVote is set if the seeds are too few to be the only voters. They then only serve to find the cluster:
	// a recovery needs no quorum of them, and the voters that are not seeds may be a majority.
	AnyMayVote bool
	Dynamic    bool // nodes may become seeds, or cease to be, at any time

	standalone bool // the node runs without peers
	// awaitContact is set if a cluster can run without any of the seeds that this node knows. Such a cluster polls the
	// seeds that it lacks, so the node waits for that before it bootstraps.
	awaitContact bool
	// silenceVoidsPromise is set if a second cluster needs so many nodes that a silent bootstrapper is left without
	// a quorum. Otherwise, witnesses seeds must agree to ignore it; see [Machine.updateIgnored]. An autoscaled
	// deployment may run more nodes than its quorum implies, and then accepts that split brain.
	silenceVoidsPromise bool
	witnesses           int
	// silentSeedsAreLost is set if seeds that are cut off cannot be a quorum of their own, once half of the voters
	// give up on them.
	silentSeedsAreLost bool
}

// NewPolicy returns the policy for a seed list.
func NewPolicy(s SeedConfig) Policy {
	p := Policy{Dynamic: s.Dynamic, standalone: s.Len == 0}
	if s.Dynamic {
		p.BootstrapQuorum = max(s.Quorum, 1)
		p.Voters = quorum.VoterPolicy{EnoughSeeds: p.BootstrapQuorum, MinVoters: p.BootstrapQuorum,
			Seeds: 2*s.Quorum - 1}
		p.witnesses = p.BootstrapQuorum - 1
	} else {
		p.BootstrapQuorum = max(s.Quorum, quorum.BootstrapQuorum(s.Len, s.MaxVoters))
		p.Voters = quorum.VoterPolicy{EnoughSeeds: quorum.Majority(s.Len), Seeds: s.Len}
		p.witnesses = s.Len - 2 // all but this node and the bootstrapper
		p.AnyMayVote = quorum.IsShort(s.Len)
		p.silentSeedsAreLost = !p.AnyMayVote
	}
	p.Voters.MaxVoters = s.MaxVoters
	p.awaitContact = s.FixedAddress && (p.AnyMayVote || s.Dynamic)
	p.silenceVoidsPromise = p.Voters.Seeds <= 4 // of five, three could bootstrap while two run the first cluster
	return p
}

// A seedList is this node's seed list at one moment. It tells which nodes are seeds, and which of them may start a
// cluster together.
type seedList struct {
	self    transport.NodeID
	hasSelf bool     // this node found itself among the seeds
	names   []string // see [Observed.Seeds]
	addrs   []string // see [Observed.SeedAddrs]
	quorum  int      // the bootstrap quorum
	isNew   bool     // this node started within seedChangeTimeout
}

func (m *Machine) seeds() seedList {
	return seedList{
		self:    m.cfg.Self,
		hasSelf: m.inSeeds,
		names:   m.local.Seeds,
		addrs:   m.local.SeedAddrs,
		quorum:  m.cfg.BootstrapQuorum,
		isNew:   m.since(m.started) < seedChangeTimeout,
	}
}

func (l seedList) hasSameSeeds(p Peer) bool {
	return slices.Equal(p.Seeds, l.names) && p.Quorum == l.quorum
}

// seedChangeTimeout is how long after its start a node bootstraps with any node of its deployment.
const seedChangeTimeout = 30 * time.Second

// hasCompatibleSeeds reports whether this node may form a cluster with p. Their lists differ while the seeds are
// being changed. Later, they must share a majority of the longer list, or a node that lists many absent seeds would
// block the others forever; see hasQuorum.
func (l seedList) hasCompatibleSeeds(p Peer) bool {
	return quorum.SameDeployment(p.Seeds, l.names) &&
		(l.isNew || 2*quorum.Overlap(p.Seeds, l.names) > max(len(p.Seeds), len(l.names)))
}

// countSeeds returns how many of nodes are in the given seed list. A node with that list may say so itself,
// because only it knows all of its addresses.
func (l seedList) countSeeds(seeds []string, nodes ...Peer) (n int) {
	addrs := seeds
	if slices.Equal(seeds, l.names) {
		addrs = l.addrs
	}
	for _, p := range nodes {
		if slices.Contains(addrs, p.ID.Name()) || (p.IsSeed && slices.Equal(p.Seeds, seeds)) {
			n++
		}
	}
	return n
}

// isSeed reports whether p is in its own seed list or in this node's.
func (l seedList) isSeed(p Peer) bool { return p.IsSeed || l.countSeeds(l.names, p) > 0 }

// hasQuorum reports whether this node and the agreed nodes may start a cluster, by bootstrap or by recovery. They
// must be a quorum of every seed list that this node or one of seen uses, because otherwise two lists could each
// reach a quorum while the seeds are being changed.
func (l seedList) hasQuorum(agreed, seen []Peer) bool {
	self := []Peer{{ID: l.self, Seeds: l.names, Quorum: l.quorum, Status: Status{IsSeed: l.hasSelf}}}
	agreed = slices.Concat(self, agreed)
	return !slices.ContainsFunc(slices.Concat(self, seen), func(p Peer) bool {
		return l.countSeeds(p.Seeds, agreed...) < p.Quorum
	})
}

// isListedMajority reports whether this node and the agreed nodes are a majority of those that DNS lists. A new
// cluster needs that too, because the bootstrap quorum need only be a majority of the smallest deployment.
func (l seedList) isListedMajority(agreed []Peer, listing quorum.Listing) bool {
	return listing.HasQuorum(append(names(idsOf(agreed)), l.self.Name()))
}

// minInitialVoters is the minimum number of initial voters, if that many nodes take part. As the only voter, a
// bootstrapper could elect itself after the others give up on it.
const minInitialVoters = 2

// initialConfiguration returns the initial configuration of a cluster of self and others. They all vote, as far as
// MaxVoters allows, so that they cannot form a second cluster without self's losing its quorum.
func (cfg *Config) initialConfiguration(self transport.NodeID, others []Peer) Configuration {
	c := Configuration{Voters: []transport.NodeID{self}, Protocol: protocol.Newest}
	members := make([]quorum.Member, len(others), len(others)+1)
	for i, p := range others {
		members[i] = quorum.Member{ID: p.ID, Zone: p.Zone, MayVote: true, Available: true}
		c.Protocol = min(c.Protocol, protocol.Common(p.Protocol))
	}
	members = append(members, quorum.Member{ID: self, Zone: cfg.Zone, IsVoter: true})
	for range min(max(cfg.Voters.MaxVoters, minInitialVoters)-1, len(others)) {
		next, _ := quorum.VoterPolicy{}.Candidate(members)
		members[slices.Index(members, next)].IsVoter = true
	}
	for i, p := range others {
		if members[i].IsVoter {
			c.Voters = append(c.Voters, p.ID)
		} else {
			c.NonVoters = append(c.NonVoters, p.ID)
		}
	}
	return c
}
