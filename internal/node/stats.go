package node

import (
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Stats describes a node at one moment.
type Stats struct {
	group.Role
	group.Balance
	// LostQuorum says which voters are missing if there can be no leader without them. Nil: there
	// can be one.
	LostQuorum *membership.LostQuorum
	// Refused is the number of connections that TLS has refused, on this node or on the other one.
	Refused uint64
}

// addPartitions adds the copies of partitions on this node.
func (s *Stats) addPartitions(n *Node) {
	s.Budget = n.MemoryBudget() // the partitions can use whatever the replicated maps leave
	for _, p := range n.parts.All() {
		b := p.Balance()
		s.Entries += b.Entries
		s.Accounted += b.Accounted
		s.Log += b.Log
		s.Decoded += b.Decoded
		s.Evictions += b.Evictions
		s.Expirations += b.Expirations
	}
}

// IsVoter reports whether the node has a vote.
func (s Stats) IsVoter() bool { return s.Member && s.Suffrage == raft.Voter }

// IsLeader reports whether the node leads.
func (s Stats) IsLeader() bool { return s.State == raft.Leader }

// IsCandidate reports whether the node is a candidate.
func (s Stats) IsCandidate() bool { return s.State == raft.Candidate }

// Stats returns the figures of one moment. If the node's role has changed meanwhile, or another
// incarnation has begun, Stats looks again.
func (n *Node) Stats() Stats {
	for {
		before := n.home.Role()
		balance := n.home.Balance()
		if n.home.Role() == before {
			s := Stats{Role: before, Balance: balance}
			if n.parts.All() != nil {
				s.addPartitions(n)
			}
			s.Refused, _ = n.port.Refused()
			if m := n.member.Load(); m != nil {
				s.LostQuorum = m.LostQuorum()
			}
			return s
		}
	}
}
