package group

import (
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// Servers is a Raft configuration. Its methods present the servers by their node IDs, and keep their order.
type Servers []raft.Server

// NewServers returns the configuration with the given members.
func NewServers(voters, nonVoters []transport.NodeID) (servers Servers) {
	for _, id := range voters {
		servers = append(servers, raft.Server{Suffrage: raft.Voter, ID: id.RaftID(), Address: id.RaftAddress()})
	}
	for _, id := range nonVoters {
		servers = append(servers, raft.Server{Suffrage: raft.Nonvoter, ID: id.RaftID(), Address: id.RaftAddress()})
	}
	return servers
}

// IDs returns all members.
func (s Servers) IDs() []transport.NodeID {
	ids := make([]transport.NodeID, len(s))
	for i, server := range s {
		ids[i] = transport.NodeID(server.ID)
	}
	return ids
}

// Voters returns the voters, or nil if there are none.
func (s Servers) Voters() (ids []transport.NodeID) {
	for _, server := range s {
		if server.Suffrage == raft.Voter {
			ids = append(ids, transport.NodeID(server.ID))
		}
	}
	return ids
}

// CountVoters returns the number of voters.
func (s Servers) CountVoters() (n int) {
	for _, server := range s {
		if server.Suffrage == raft.Voter {
			n++
		}
	}
	return n
}

// Suffrage returns the suffrage of a node, or false if it is not a member.
func (s Servers) Suffrage(id transport.NodeID) (raft.ServerSuffrage, bool) {
	for _, server := range s {
		if server.ID == id.RaftID() {
			return server.Suffrage, true
		}
	}
	return 0, false
}

// Contains reports whether a node is a member.
func (s Servers) Contains(id transport.NodeID) bool {
	_, ok := s.Suffrage(id)
	return ok
}

// IsVoter reports whether a node is a voter.
func (s Servers) IsVoter(id transport.NodeID) bool {
	suffrage, ok := s.Suffrage(id)
	return ok && suffrage == raft.Voter
}

// OtherVoters returns the voters except id.
func (s Servers) OtherVoters(id transport.NodeID) (ids []transport.NodeID) {
	for _, server := range s {
		if server.Suffrage == raft.Voter && server.ID != id.RaftID() {
			ids = append(ids, transport.NodeID(server.ID))
		}
	}
	return ids
}

// Names returns the names of the members, except for those whose IDs are malformed.
func (s Servers) Names() []string { return transport.Names(s.IDs()) }

// ContainsName reports whether any incarnation of the named node is a member.
func (s Servers) ContainsName(name string) bool {
	for _, server := range s {
		if id := transport.NodeID(server.ID); id.Name() == name && id.IsValid() {
			return true
		}
	}
	return false
}
