package histories

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

// voters is the number of voters that a node knew at one moment.
type voters struct {
	at      time.Duration
	cluster string // empty: not known
	count   int
}

func votersOf(cache *imdgo.Cache) (all, silent int) {
	for _, m := range cache.Cluster().Members() {
		if m.Role != monitor.RoleNonVoter {
			all++
			if m.Error != "" {
				silent++
			}
		}
	}
	return all, silent
}

// countVoters records how many voters a node knows.
func (n *node) countVoters() {
	cache := n.process()
	if cache == nil {
		return
	}
	id := cache.Stats().NodeID
	if count, _ := votersOf(cache); count > 0 && id == cache.Stats().NodeID {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.voters = append(n.voters, voters{time.Since(n.start), n.clusters[id], count})
	}
}

// votersIn returns the smallest and the largest number of voters of a cluster during a time. Both
// are 0 if nobody has counted.
func (s *service) votersIn(cluster string, t span) (least, most int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range s.voters {
		if v.cluster == cluster && t.from <= v.at && v.at <= t.to {
			least, most = min(cmp.Or(least, v.count), v.count), max(most, v.count)
		}
	}
	return least, most
}

// isSteady reports whether the same list says who votes during the whole history.
func (s *service) isSteady() bool { return s.form == byName && !s.short && !s.changes }

// votes returns the number of voters of a steady service whose members all run.
func (s *service) votes() int { return min(len(s.list), s.maxVoters) }

// founders returns how many members of a steady service share a node with each majority of its
// voters. The judge does not ask package quorum, which may have a bug.
func (s *service) founders() int { return max(len(s.list)/2+1, len(s.list)-s.votes()/2) }

// isExposed reports whether a cluster has so few voters that founders can do without a majority of
// them.
func (s *service) isExposed(voters int) bool {
	return voters > 0 && voters/2+1+s.founders() <= len(s.list)
}

// mayBeTwo reports whether docs/guarantees.md allows that two clusters take writes during a time.
// For a steady service, a divided network is not enough: members must have been missing among the
// voters of the older cluster.
func (s *service) mayBeTwo(a, b string, t span) bool {
	if separated := s.wereSeparated(t); !separated || !s.isSteady() {
		return separated
	}
	older := min(a, b) // an ID begins with the time of the founding
	born, second := s.firstSeen(older), s.firstSeen(max(a, b))
	least, _ := s.votersIn(older, span{min(second, t.from) - maxView, t.to + maxView})
	_, most := s.votersIn(older, span{0, t.to + maxView})
	soon := func(d span) bool { return d.from <= born+maxView && born-maxView <= d.to }
	if first := min(s.founders(), s.votes()); most < first && !slices.ContainsFunc(s.dismissals, soon) {
		least = first // no cluster may begin with fewer
	}
	return least == 0 || s.isExposed(least)
}

// judgeFounders checks that the founders of a cluster leave no room for a second one, by any of
// their lists. Whether there is a second one depends on much luck.
func (s *service) judgeFounders(ids []string) {
	if s.isSteady() && len(ids) < s.founders() {
		s.fail("too few founders in %s: %d of %d members found a cluster, although the others could be a majority "+
			"of the %d voters of another one", s.title(), len(ids), len(s.list), s.votes())
	}
	founders := slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool {
		return !slices.ContainsFunc(ids, func(id string) bool { return strings.HasPrefix(id, n.host+"."+s.name) })
	})
	for _, n := range founders {
		s.mu.Lock()
		cache, list := n.cache, n.members
		s.mu.Unlock()
		rest := slices.DeleteFunc(slices.Clone(list), func(o *node) bool { return slices.Contains(founders, o) })
		if cache != nil && slices.Contains(ids, cache.Stats().NodeID) && 2*len(rest) > len(list) {
			s.fail("too few founders in %s: %s found a cluster, although %s could found another by the list of %s",
				s.title(), namesOf(founders), namesOf(rest), n.name)
		}
	}
}

func (w *world) firstSeen(cluster string) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.seen[cluster]
}

// began records the beginning of a cluster.
func (w *world) began(cluster string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.founded[strings.TrimLeft(cluster, "0")] = time.Since(w.start)
}

var clusterID = regexp.MustCompile(`cluster 0*([0-9a-f]{15,16})\b`)

// gaveWay records that a node has dropped its entries, because an older cluster takes writes. The
// reason names that cluster, and then the node's own one.
//
// Within one second, the order of two IDs is random. So if all voters restart at once, their next
// cluster can count as the older one. A job that leaves the dead cluster then proves no second one.
func (n *node) gaveWay(reason string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if ids := clusterID.FindAllStringSubmatch(reason, 2); len(ids) < 2 || !n.hadEnded(ids[1][1], ids[0][1]) {
		n.unions = append(n.unions, time.Since(n.start))
	}
}

// hadEnded reports whether a cluster began before another one, and has taken no write since the
// other one began. The caller holds mu.
func (w *world) hadEnded(cluster, next string) bool {
	return w.founded[cluster] < w.founded[next] && !slices.ContainsFunc(w.writes, func(x write) bool {
		return x.cluster == cluster && x.from > w.founded[next]
	})
}
