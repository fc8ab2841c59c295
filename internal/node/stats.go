package node

import (
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Stats describes the current state of a node.
type Stats struct {
	group.Role
	group.Usage
	// LostQuorum lists the missing voters if no leader can be elected without them, and is nil otherwise.
	LostQuorum *membership.LostQuorum
	// TLSRejections counts the connections that either side rejected in the TLS handshake.
	TLSRejections uint64
}

// addPartitions adds the statistics of the local partition replicas.
func (s *Stats) addPartitions(n *Node) {
	s.Budget = n.MemoryBudget() // the partitions can use all memory that the replicated maps do not
	var reserve int64           // shared by all partitions
	for _, p := range n.partitions.All() {
		usage := p.Usage()
		reserve = max(reserve, usage.Reserve)
		s.Entries += usage.Entries
		s.Accounted += usage.Accounted
		s.Log += usage.Log
		s.Decoded += usage.Decoded
		s.Evictions += usage.Evictions
		s.Expirations += usage.Expirations
	}
	s.Reserve += reserve
	s.Extend(s.Reserve)
}

// IsVoter reports whether the node is a voter.
func (s Stats) IsVoter() bool { return s.Member && s.Suffrage == raft.Voter }

// IsLeader reports whether the node is the leader.
func (s Stats) IsLeader() bool { return s.State == raft.Leader }

// IsCandidate reports whether the node is a candidate.
func (s Stats) IsCandidate() bool { return s.State == raft.Candidate }

// Stats returns the node's current statistics. It retries if the role or the incarnation changes while it
// collects them.
func (n *Node) Stats() Stats {
	for {
		before := n.metadata.Role()
		usage := n.metadata.Usage()
		if n.metadata.Role() == before {
			s := Stats{Role: before, Usage: usage}
			if n.partitions.All() != nil {
				s.addPartitions(n)
			}
			s.TLSRejections, _ = n.port.TLSRejections()
			if m := n.member.Load(); m != nil {
				s.LostQuorum = m.LostQuorum()
			}
			return s
		}
	}
}
