package lifecycle

import (
	"slices"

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
	Quorum       int  // the configured bootstrap quorum; 0 if the length of a static list decides it
	MaxVoters    int
	FixedAddress bool // other nodes can know this node's address before it starts
}

// Policy holds the rules that differ between the three kinds of seeds: a short list of one or two addresses, a
// full list, and elastic seeds.
type Policy struct {
	BootstrapQuorum int                // the number of seeds that must take part in a bootstrap
	Voters          quorum.VoterPolicy // chooses the voters of a running cluster
	// AnyMayVote is set if the seeds are too few to be the only voters. They then only serve to find the cluster:
	// a recovery needs no quorum of them, and the voters that are not seeds may be a majority.
	AnyMayVote bool
	// Elastic is set if the number of nodes may vary, so that a seed that refuses connections counts as having none.
	// That holds for DNS, and for a static list with a configured quorum, which acts as a response that never changes.
	Elastic bool
	Dynamic bool // the seeds come from DNS, so nodes may become seeds, or cease to be, at any time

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
	p := Policy{Elastic: s.Dynamic || s.Quorum > 0, Dynamic: s.Dynamic, standalone: s.Len == 0}
	if p.Elastic {
		p.BootstrapQuorum = max(s.Quorum, 1)
		nodes := 2*p.BootstrapQuorum - 1 // the most of which the quorum is a majority
		minVoters := max(nodes, quorum.MinFaultTolerant)
		p.Voters = quorum.VoterPolicy{EnoughSeeds: minVoters, MinVoters: minVoters, Seeds: nodes}
		p.witnesses = p.BootstrapQuorum - 1
	} else {
		p.BootstrapQuorum = quorum.BootstrapQuorum(s.Len, s.MaxVoters)
		p.Voters = quorum.VoterPolicy{EnoughSeeds: quorum.Majority(s.Len), Seeds: s.Len}
		p.witnesses = s.Len - 2 // all but this node and the bootstrapper
		p.AnyMayVote = quorum.IsShort(s.Len)
		p.silentSeedsAreLost = !p.AnyMayVote
	}
	p.Voters.MaxVoters = s.MaxVoters
	p.awaitContact = s.FixedAddress && (p.AnyMayVote || p.Elastic)
	p.silenceVoidsPromise = p.Voters.Seeds <= 4 // of five, three could bootstrap while two run the first cluster
	return p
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
