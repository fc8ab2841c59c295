package histories

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

// voterCount is the number of voters that a node saw at one time.
type voterCount struct {
	at      time.Duration
	cluster string // empty if unknown
	count   int
}

// votersOf returns the number of voters that a node knows, and how many of them are unreachable.
func votersOf(cache *imdgo.Cache) (all, unreachable int) {
	for _, m := range cache.Cluster().Members() {
		if m.Role != monitor.RoleNonVoter {
			all++
			if m.Error != "" {
				unreachable++
			}
		}
	}
	return all, unreachable
}

// countVoters records the number of voters in a node's view of its cluster.
func (n *node) countVoters() {
	cache := n.process()
	if cache == nil {
		return
	}
	id := cache.Stats().NodeID
	if count, _ := votersOf(cache); count > 0 && id == cache.Stats().NodeID {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.voters = append(n.voters, voterCount{time.Since(n.start), n.clusters[id], count})
	}
}

// votersIn returns the minimum and maximum number of a cluster's voters during t, or zeros if there is no
// sample.
func (s *service) votersIn(cluster string, t span) (fewest, most int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range s.voters {
		if v.cluster == cluster && t.from <= v.at && v.at <= t.to {
			fewest = min(cmp.Or(fewest, v.count), v.count)
			most = max(most, v.count)
		}
	}
	return fewest, most
}

// isStatic reports whether the same seed list determines the voters throughout the history.
func (s *service) isStatic() bool { return s.discovery == byName && !s.fewSeeds && !s.seedsChange }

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

// allowsSplitBrain reports whether docs/design/failures.md allows two clusters to accept writes during t. For a
// static service, a network partition is not enough: the older cluster must also have been short of voters.
func (s *service) allowsSplitBrain(a, b string, t span) bool {
	if partitioned := s.wasPartitioned(t); !partitioned || !s.isStatic() {
		return partitioned
	}
	older, newer := s.byAge(a, b)
	created := s.firstSeen(older)
	second := s.firstSeen(newer)
	fewest, _ := s.votersIn(older, span{min(second, t.from) - maxLag, t.to + maxLag})
	_, most := s.votersIn(older, span{0, t.to + maxLag})
	nearBootstrap := func(d span) bool { return d.from <= created+maxLag && created-maxLag <= d.to }
	if first := min(s.bootstrapQuorum(), s.targetVoters()); most < first &&
		!slices.ContainsFunc(s.voterDrops, nearBootstrap) {
		fewest = first // a cluster must bootstrap with at least this many voters, so having fewer is no excuse
	}
	return fewest == 0 || s.risksSplitBrain(fewest)
}

// byAge orders two clusters. An ID starts with the bootstrap time in seconds, and the rest of it is random.
func (w *world) byAge(a, b string) (older, newer string) {
	const randomBits = 30
	second := func(cluster string) uint64 {
		id, _ := strconv.ParseUint(cluster, 16, 64) // a node has formatted it
		return id >> randomBits
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if cmp.Or(cmp.Compare(second(a), second(b)), cmp.Compare(w.bootstrappedAt[a], w.bootstrappedAt[b])) < 0 {
		return a, b
	}
	return b, a
}

// checkBootstrap checks that the nodes that did not take part in a bootstrap are too few to bootstrap a
// second cluster, according to each participant's seed list. It checks this condition directly, because
// random faults would rarely produce the second cluster.
func (s *service) checkBootstrap(ids []string) {
	if s.isStatic() && len(ids) < s.bootstrapQuorum() {
		s.fail("no bootstrap quorum in %s: %d of %d seeds bootstrapped, although the rest could be a majority "+
			"of the %d voters of another cluster", s.title(), len(ids), len(s.seeds), s.targetVoters())
	}
	if s.recordFalseSeed(ids) || s.discovery != byName {
		return
	}
	bootstrappers := slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool {
		return !slices.ContainsFunc(ids, func(id string) bool { return strings.HasPrefix(id, n.host+"."+s.name) })
	})
	for _, n := range bootstrappers {
		s.mu.Lock()
		cache := n.cache
		seeds := n.currentSeeds
		s.mu.Unlock()
		rest := slices.DeleteFunc(slices.Clone(seeds), func(o *node) bool { return slices.Contains(bootstrappers, o) })
		if cache != nil && slices.Contains(ids, cache.Stats().NodeID) && 2*len(rest) > len(seeds) {
			s.fail("no bootstrap quorum in %s: %s bootstrapped, although %s are a majority of the seeds of %s",
				s.title(), namesOf(bootstrappers), namesOf(rest), n.name)
		}
	}
	s.recordUnlistedCluster(bootstrappers)
}

// recordFalseSeed records whether an extra process took part in a bootstrap during a DNS fault. It counts as a seed if
// a stale record points to its address, so two bootstrap quorums need not intersect.
func (s *service) recordFalseSeed(ids []string) bool {
	found := s.hadRecentDNSFault() && slices.ContainsFunc(s.nodes, func(n *node) bool {
		cache := n.process()
		return n.extra && cache != nil && slices.Contains(ids, cache.Stats().NodeID)
	})
	if found {
		now := time.Since(s.start)
		s.falseSeed.Store(&span{now, now})
	}
	return found
}

// recordUnlistedCluster records whether a cluster runs on a removed seed, which none of the bootstrappers lists, and
// on none of their seeds. They cannot find that cluster.
func (s *service) recordUnlistedCluster(bootstrappers []*node) {
	var listed, others []*node
	s.mu.Lock()
	for _, n := range bootstrappers {
		listed = append(listed, n.currentSeeds...)
	}
	for _, n := range s.nodes {
		isRunningSeed := n.cache != nil && slices.Contains(n.currentSeeds, n)
		hasWritten := slices.ContainsFunc(s.writes, func(w write) bool { return w.node == n })
		if isRunningSeed && hasWritten && !slices.Contains(bootstrappers, n) {
			others = append(others, n)
		}
	}
	s.mu.Unlock()
	if len(others) > 0 && !slices.ContainsFunc(others, func(n *node) bool { return slices.Contains(listed, n) }) {
		now := time.Since(s.start)
		s.unlisted.Store(&span{now, now})
	}
}

func (w *world) firstSeen(cluster string) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.firstSeenAt[cluster]
}

// recordBootstrap records when a cluster was bootstrapped or recovered.
func (w *world) recordBootstrap(cluster string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.bootstrappedAt[strings.TrimLeft(cluster, "0")] = time.Since(w.start)
}

var clusterID = regexp.MustCompile(`cluster 0*([0-9a-f]{15,16})\b`)

// recordMerge records that a node discarded its entries to join an older cluster, which is evidence of a
// split brain. reason is the logged reason, which contains the ID of the older cluster followed by that of
// the node's own.
//
// There is one exception. Cluster IDs from the same second are ordered randomly, so if all voters restart
// simultaneously, their new cluster can count as older than the one that it replaces. A surviving non-seed
// node then merges into the new cluster although the two never accepted writes at the same time. Such a
// merge is not recorded.
func (n *node) recordMerge(reason string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if ids := clusterID.FindAllStringSubmatch(reason, 2); len(ids) < 2 || !n.wasSuperseded(ids[1][1], ids[0][1]) {
		n.merges = append(n.merges, time.Since(n.start))
	}
}

// wasSuperseded reports whether a cluster started before next, and has accepted no write since next
// started. The caller holds mu.
func (w *world) wasSuperseded(cluster, next string) bool {
	return w.bootstrappedAt[cluster] < w.bootstrappedAt[next] && !slices.ContainsFunc(w.writes, func(x write) bool {
		return x.cluster == cluster && x.from > w.bootstrappedAt[next]
	})
}
