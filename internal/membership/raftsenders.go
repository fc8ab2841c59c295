package membership

import (
	"context"
	"slices"

	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// Admit reports whether to accept a Raft message from sender, which belongs to the given cluster. A node
// without a cluster enters that of its bootstrapper.
func (m *Member) Admit(cluster transport.ClusterID, sender transport.Incarnation) bool {
	if _, err := m.driver.step(lifecycle.RaftMessage{From: sender, Cluster: cluster}); err != nil {
		m.driver.logEnterFailure(err)
	}
	return m.metadata.Cluster() != 0 && m.metadata.Cluster() == cluster
}

// IsKnownServer reports whether server may send Raft messages to this node. A node without a configuration
// accepts them from any sender that passes Admit. If server is not in the configuration and mayQuery is
// set, IsKnownServer checks whether another member or a seed knows it.
//
// Scenario: A, B and C form a cluster, A leads, and C has restarted. The new C is promoted, but A dies
// before that configuration change reaches B. B must vote for C and then follow it, although C is not in
// B's configuration.
func (m *Member) IsKnownServer(ctx context.Context, server transport.NodeID, mayQuery bool) bool {
	servers := m.metadata.Servers()
	if len(servers) == 0 || m.IsMember(server) {
		return true
	}
	return mayQuery && m.peers.isVouchedFor(ctx, server)
}

// maxVouchQueries limits the concurrent calls of isVouchedFor. Otherwise a node outside the cluster could
// trigger any number of them.
const maxVouchQueries = 4

// isVouchedFor reports whether a member or a seed lists server as a voter of this cluster.
func (ps *peers) isVouchedFor(ctx context.Context, server transport.NodeID) bool {
	if ps.vouchQueries.Add(1) > maxVouchQueries {
		ps.vouchQueries.Add(-1)
		return false
	}
	defer ps.vouchQueries.Add(-1)
	addrs := append(ps.metadata.Servers().Names(), ps.cfg.Seeds.Known()...)
	slices.Sort(addrs)
	addrs = slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == ps.metadata.Name })
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	var requests panics.Group
	defer requests.CatchAndWait()
	defer cancel()
	results := make(chan bool, len(addrs))
	for _, addr := range addrs {
		requests.Go(func() {
			r, err := call(ctx, ps, addr, methodStatus, StatusRequest{})
			results <- err == nil && r.Cluster == ps.metadata.Cluster() && slices.Contains(r.Voters, server)
		})
	}
	for range addrs {
		if <-results {
			return true
		}
	}
	return false
}
