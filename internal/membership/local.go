package membership

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// local is what every part of a [Member] knows about this node. It gives no access to the other parts.
type local struct {
	cfg      Config
	policy   lifecycle.Policy
	metadata *group.Replica // this node's replica of the Raft group that spans all members
	machine  *machine
}

// status returns the status of this incarnation's state machine.
func (n *local) status() *lifecycle.Status { return n.machine.status.Load() }

// Pool returns this incarnation's connection pool.
func (n *local) Pool() *rpc.Pool { return n.cfg.Pool }

// Metadata returns this node's replica of the metadata group.
func (n *local) Metadata() *group.Replica { return n.metadata }

// IsMember reports whether a server is in the configuration.
func (n *local) IsMember(id raft.ServerID) bool {
	return slices.ContainsFunc(n.metadata.Servers(), func(s raft.Server) bool { return s.ID == id })
}

// server returns the server with the given ID from the configuration, or the zero value if there is none.
func (n *local) server(id string) raft.Server {
	servers := n.metadata.Servers()
	if i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == id }); i >= 0 {
		return servers[i]
	}
	return raft.Server{}
}

// countVotersExcept returns the number of voters other than except, which may be empty.
func (n *local) countVotersExcept(except raft.ServerID) (count int) {
	for _, s := range n.metadata.Servers() {
		if s.Suffrage == raft.Voter && s.ID != except {
			count++
		}
	}
	return count
}

func (n *local) isVoter(id raft.ServerID) bool {
	return n.countVotersExcept(id) < n.countVotersExcept("")
}

// IsOnlyVoter reports whether this node can elect itself without any other.
func (n *local) IsOnlyVoter() bool {
	self := n.metadata.ServerID()
	return n.isVoter(self) && n.countVotersExcept(self) == 0
}

func (n *local) hasNonVoters() bool {
	return slices.ContainsFunc(n.metadata.Servers(), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// HasEntries reports whether this node can serve cache entries: it holds its cluster's state and knows the
// cluster time. The time is learned only from a log entry that was appended after this incarnation started,
// so a node that knows it has also applied all earlier log entries.
func (n *local) HasEntries() bool { return n.metadata.HasState() && n.metadata.Clock().Known() }

// CheckNewerData returns an error if the data directory holds data of a newer release, in which case this node must
// not bootstrap a cluster.
func (n *local) CheckNewerData() error {
	if n.cfg.Dir == nil {
		return nil
	}
	return n.cfg.Dir.NewerReleaseError()
}

// addresses returns the addresses of the servers in r's configuration that satisfy match.
func addresses(r *group.Replica, match func(raft.Server) bool) []string {
	var addrs []string
	for _, s := range r.Servers() {
		if addr, _, err := transport.SplitAddress(s.Address); err == nil && match(s) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}
