package membership

import (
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

// IsMember reports whether a node is in the configuration.
func (n *local) IsMember(id transport.NodeID) bool { return n.metadata.Servers().Contains(id) }

// memberName returns the name of a node, or "" if it is not in the configuration.
func (n *local) memberName(id transport.NodeID) string {
	if !n.IsMember(id) {
		return ""
	}
	return id.Name()
}

// countVotersExcept returns the number of voters other than id.
func (n *local) countVotersExcept(id transport.NodeID) int {
	return len(n.metadata.Servers().OtherVoters(id))
}

func (n *local) isVoter(id transport.NodeID) bool { return n.metadata.Servers().IsVoter(id) }

// IsOnlyVoter reports whether this node can elect itself without any other.
func (n *local) IsOnlyVoter() bool {
	self := n.metadata.ID()
	return n.isVoter(self) && n.countVotersExcept(self) == 0
}

func (n *local) hasNonVoters() bool {
	servers := n.metadata.Servers()
	return servers.CountVoters() < len(servers)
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

// leaderID returns the ID of the leader of r's group, or "" if it is unknown.
func leaderID(r *group.Replica) transport.NodeID {
	leader, ok := r.Leader()
	if !ok {
		return ""
	}
	return leader.ID()
}

// header returns the Header for this node's messages.
func (n *local) header() Header {
	_, hasLeader := n.metadata.Leader()
	return Header{
		Name:             n.metadata.Name,
		Incarnation:      n.metadata.Incarnation,
		Cluster:          n.metadata.Cluster(),
		ReplacedClusters: n.cfg.Process.Replaced.All(),
		HasLeader:        hasLeader,
		Seeds:            n.seedNames(),
		NoSeeds:          !n.cfg.HasSeeds,
		BootstrapQuorum:  n.cfg.BootstrapQuorum,
	}
}

// movedMembers maps the name of each member that changed its address to its current address.
func (n *local) movedMembers() (addrs map[string]string) {
	for _, s := range n.metadata.Servers() { // Servers.Names would allocate for every response
		if name, _, err := transport.NodeID(s.ID).Split(); err == nil && n.cfg.Pool.DialAddr(name) != name {
			if addrs == nil {
				addrs = make(map[string]string)
			}
			addrs[name] = n.cfg.Pool.DialAddr(name)
		}
	}
	return addrs
}
