package histories

import (
	"cmp"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/monitor"
)

// view is what one incarnation of a node knew about the voters at one time.
type view struct {
	at          time.Duration
	node        *node
	id          string
	seenCluster string   // the result of call.ClusterOf, which may still be the previous cluster
	voters      []string // their node IDs
	unreachable int
}

// viewOf returns the current view of one of n's processes. It has no voters if the process knows none.
func (n *node) viewOf(cache *imdgo.Cache) view {
	v := view{at: time.Since(n.start), node: n}
	v.seenCluster, v.id = incarnation(cache)
	for _, m := range cache.Cluster().Members() {
		if m.Role != monitor.RoleNonVoter {
			v.voters = append(v.voters, m.NodeID)
			if m.Error != "" {
				v.unreachable++
			}
		}
	}
	if cache.Stats().NodeID != v.id { // the members may be those of another cluster
		v.voters = nil
	}
	return v
}

// recordView records a node's view, if it is running and knows any voters.
func (n *node) recordView() {
	cache := n.process()
	if cache == nil {
		return
	}
	v := n.viewOf(cache)
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(v.voters) > 0 {
		n.views = append(n.views, v)
	}
}

// clusterOf returns the cluster that v describes. The caller holds mu.
func (w *world) clusterOf(v view) string {
	cluster := w.clusters[v.id]
	for _, id := range v.voters {
		cluster = cmp.Or(cluster, w.clusters[id])
	}
	return cmp.Or(cluster, v.seenCluster)
}

// votersIn returns the minimum and maximum number of a cluster's voters during t, or zeros if there is no view. The
// caller holds mu.
func (s *service) votersIn(cluster string, t span) (fewest, most int) {
	for _, v := range s.views {
		count := len(v.voters)
		if count > 0 && t.overlaps(span{v.at, v.at}) && s.clusters[v.id] == cluster {
			fewest = min(cmp.Or(fewest, count), count)
			most = max(most, count)
		}
	}
	return fewest, most
}

// isStatic reports whether the same seed list determines the voters throughout the history.
func (s *service) isStatic() bool {
	return s.discovery == byName && !s.fewSeeds && !s.seedsChange && !s.isElasticList()
}

// targetVoters returns the number of voters of a static service whose members are all running.
func (s *service) targetVoters() int { return min(len(s.seeds), s.maxVoters) }

// bootstrapQuorum returns how many seeds of a static service are needed to intersect every majority of its
// voters. It deliberately does not use package quorum, which is under test.
func (s *service) bootstrapQuorum() int {
	return max(len(s.seeds)/2+1, len(s.seeds)-s.targetVoters()/2)
}

// risksSplitBrain reports whether a cluster has so few voters that a bootstrap quorum need not intersect a
// majority of them.
func (s *service) risksSplitBrain(voters int) bool {
	return voters > 0 && voters/2+1+s.bootstrapQuorum() <= len(s.seeds)
}

// viewsSince returns the views with voters that the given incarnations have had since a time. The caller holds mu.
func (s *service) viewsSince(since time.Duration, ids []string) []view {
	return slices.DeleteFunc(slices.Clone(s.views), func(v view) bool {
		return v.at < since || len(v.voters) == 0 || !slices.Contains(ids, v.id)
	})
}

// lacksQuorum reports whether the given incarnations are no majority of the voters in v.
func (v view) lacksQuorum(ids []string) bool {
	return 2*v.countMissing(ids, func(voter, id string) bool { return voter == id }) >= len(v.voters)
}

// hasSameName reports whether two node IDs differ at most in their incarnations.
func hasSameName(a, b string) bool {
	return transport.TrimIncarnation(a) == transport.TrimIncarnation(b)
}

// countMissing returns how many of the voters in v match none of ids.
func (v view) countMissing(ids []string, match func(voter, id string) bool) (missing int) {
	for _, voter := range v.voters {
		if !slices.ContainsFunc(ids, func(id string) bool { return match(voter, id) }) {
			missing++
		}
	}
	return missing
}
