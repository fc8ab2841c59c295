package membership

import (
	"context"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// Admit decides about a Raft message of a cluster. A node without a cluster takes part in the
// cluster of the founder that holds its promise, as soon as the founder's first message arrives. No
// other node may send Raft messages to it, because a blank Raft node votes for any candidate.
func (m *Member) Admit(cluster transport.ClusterID, sender transport.Incarnation) bool {
	f := &m.founding
	f.mu.Lock()
	defer f.mu.Unlock()
	if m.home.Cluster() == 0 && cluster != 0 && sender == f.promise.to && sender != m.home.Incarnation &&
		!m.forming.ignores(sender) {
		enter(m.home, cluster, m.cfg.Log)
	}
	return m.home.Cluster() != 0 && m.home.Cluster() == cluster
}

// Knows reports whether a server may send this node messages of Raft. A node without a
// configuration takes them from every node that Admit admits. If the server is not in the
// configuration, and mayAsk is set, Knows asks the other members, and the nodes in the user's list.
//
// The schedule that requires the question: of A, B and C, C has been restarted, and A leads. The
// new C gets its vote. The entry that says so has not arrived at B, and A dies. B must vote for C,
// and then follow C.
func (m *Member) Knows(ctx context.Context, server raft.ServerID, mayAsk bool) bool {
	servers := m.home.Servers()
	if len(servers) == 0 || m.IsMember(server) {
		return true
	}
	return mayAsk && m.peers.isVouchedFor(ctx, string(server))
}

// maxQuestions is the maximum number of servers that this node asks others about at the same time.
// A stranger could have it ask all the time.
const maxQuestions = 4

// isVouchedFor reports whether a node at a known address counts a server among the voters of the
// cluster.
func (ps *peers) isVouchedFor(ctx context.Context, server string) bool {
	if ps.questions.Add(1) > maxQuestions {
		ps.questions.Add(-1)
		return false
	}
	defer ps.questions.Add(-1)
	addrs := append(addresses(ps.home, func(raft.Server) bool { return true }), ps.cfg.Seeds.Known()...)
	slices.Sort(addrs)
	addrs = slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == ps.home.Name })
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	var asking panics.Group
	defer asking.End()
	defer cancel()
	answers := make(chan bool, len(addrs))
	for _, addr := range addrs {
		asking.Go(func() {
			r, err := call(ctx, ps, addr, methodStatus, StatusRequest{})
			answers <- err == nil && r.Cluster == ps.home.Cluster() && slices.Contains(r.Voters, server)
		})
	}
	for range addrs {
		if <-answers {
			return true
		}
	}
	return false
}
