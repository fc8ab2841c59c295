package histories

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// While the nodes can discover and reach each other, only one cluster accepts writes, and within maxMerge of
// reconnecting, two clusters merge; see docs/failures.md.

// maxMerge is how long a split brain may outlast its cause.
const maxMerge = time.Minute

// notMerged is the reason why a split brain that has lasted for longer is not allowed.
var notMerged = fmt.Sprintf("their nodes could discover and reach each other for %v", maxMerge)

// formation is the bootstrap or the recovery of a cluster.
type formation struct {
	at           time.Duration
	cluster      string
	previous     string // the cluster that it was recovered from, if any
	coordinator  *node
	participants []*node          // the nodes that took part in a bootstrap
	visible      []*node          // the nodes that the coordinator could discover and reach throughout its attempt
	visibleToAny []*node          // the same for any participant
	ids          map[*node]string // the ID that each node had at the time
	falseSeed    bool             // an extra process took part under the name of a seed, whose DNS record was stale
}

// recordFormation records that n has bootstrapped a cluster with the given node IDs, or has recovered one.
func (n *node) recordFormation(cluster, previous string, ids []string) {
	f := &formation{
		at:          time.Since(n.start),
		cluster:     strings.TrimLeft(cluster, "0"),
		previous:    strings.TrimLeft(previous, "0"),
		coordinator: n,
		ids:         map[*node]string{},
	}
	for _, other := range n.nodes {
		id := other.nodeID()
		f.ids[other] = id
		if slices.Contains(ids, id) {
			hasSeedName := slices.ContainsFunc(n.nodes, func(seed *node) bool { return seed.isNamedIn(id) })
			f.participants = append(f.participants, other)
			f.falseSeed = f.falseSeed || (other.extra && hasSeedName)
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	f.recordVisible()
	n.formations[f.cluster] = f
	if previous == "" {
		n.checkBootstrap(f, ids)
	}
}

// recordVisible records which nodes could be seen during the formation. The caller holds mu.
func (f *formation) recordVisible() {
	f.visible = f.coordinator.visible(f.at)
	for _, n := range f.participants {
		f.visibleToAny = append(f.visibleToAny, n.visible(f.at)...)
	}
}

// isNamedIn reports whether a node ID has the host name of n.
func (n *node) isNamedIn(id string) bool { return strings.HasPrefix(id, n.host+"."+n.service.name) }

// visible returns the nodes that n could discover and reach throughout an attempt that ends now. The caller holds mu.
func (n *node) visible(now time.Duration) []*node {
	return slices.DeleteFunc(n.discovered(now, dnsMemory), func(other *node) bool {
		return n.wasBroken(before(now, maxLag), cut, between(n, other))
	})
}

// checkBootstrap checks that the nodes that did not take part in a bootstrap are too few to bootstrap a second
// cluster. It checks this condition directly, because random faults would rarely produce that cluster. The caller holds
// mu.
func (s *service) checkBootstrap(f *formation, ids []string) {
	if s.isElasticList() && len(ids) < min(s.minInstances, len(f.coordinator.currentSeeds))/2+1 {
		s.fail("no bootstrap quorum in %s: %d hosts bootstrapped, although the minimum is %d", s.title(), len(ids),
			s.minInstances)
	}
	// Excuse: without data directories, a list with a smaller WithMinInstances is judged as DNS is, and not as fixed
	// seeds; see docs/failures.md#lists-with-a-minimum.
	if s.discovery != byName || s.isElasticList() {
		pods := len(f.coordinator.discovered(f.at, pollAge))
		if 2*len(ids) <= pods {
			s.fail("no DNS majority in %s: %d of at least %d pods bootstrapped at %.1f s", s.title(), len(ids), pods,
				f.at.Seconds())
		}
		return
	}
	if s.isStatic() && len(ids) < s.bootstrapQuorum() {
		s.fail("no bootstrap quorum in %s: %d of %d seeds bootstrapped, although the rest could be a majority "+
			"of the %d voters of another cluster", s.title(), len(ids), len(s.seeds), s.targetVoters())
	}
	tookPart := func(seed *node) bool { // under its name, or its IP address; see [planner.publishNameLate]
		return slices.ContainsFunc(ids, seed.isNamedIn) || slices.Contains(f.participants, seed)
	}
	for _, n := range f.participants {
		rest := slices.DeleteFunc(slices.Clone(n.currentSeeds), tookPart)
		if 2*len(rest) <= len(n.currentSeeds) {
			continue
		}
		text := fmt.Sprintf("no bootstrap quorum in %s: %s bootstrapped, although %s are a majority of the seeds of %s",
			s.title(), namesOf(f.participants), namesOf(rest), n.name)
		if !s.setAside(f.knownBootstrap(len(rest), len(n.currentSeeds)), text) {
			s.fail("%s", text)
		}
	}
}

// split is evidence that two clusters were alive at the same time.
type split struct {
	clusters [2]string
	span            // both were alive at some point of it
	merged   bool   // a node left the second cluster for the first
	text     string // describes the evidence
}

var clusterID = regexp.MustCompile(`cluster 0*([0-9a-f]{15,16})\b`)

// recordMerge records that a node discarded its entries to join an older cluster. reason is the logged reason, which
// contains the ID of the older cluster followed by that of the node's own.
func (s *service) recordMerge(reason string) {
	ids := clusterID.FindAllStringSubmatch(reason, 2)
	if len(ids) < 2 {
		s.fail("unknown merge in %s: %s", s.title(), reason)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Since(s.start)
	s.merges = append(s.merges, split{[2]string{ids[0][1], ids[1][1]}, span{now, now}, true,
		fmt.Sprintf("a cluster with entries merged into an older one at %.1f s", now.Seconds())})
}

// splits returns the evidence of split brains: a cluster merged into another, or accepted a write between two writes of
// another. The caller holds mu.
func (s *service) splits() []split {
	found := slices.DeleteFunc(slices.Clone(s.merges), func(m split) bool {
		// Excuse: cluster IDs from the same second are ordered randomly, so a cluster can count as older than the one
		// that it has superseded. A surviving non-voter then merges into it. Harness: only one cluster accepted writes,
		// so this is no split brain, and it excuses no lost write.
		return secondOf(m.clusters[0]) == secondOf(m.clusters[1]) && s.stoppedBefore(m.clusters[1], m.clusters[0])
	})
	clusters := map[string][]write{} // ordered by completion
	for _, x := range s.writes {
		clusters[x.cluster] = append(clusters[x.cluster], x)
	}
	for _, x := range s.writes {
		for other, writes := range clusters {
			next, _ := slices.BinarySearchFunc(writes, x.from, func(y write, t time.Duration) int {
				return cmp.Compare(y.to, t)
			})
			last := next - 1
			for next < len(writes) && writes[next].from <= x.to {
				next++
			}
			if other == x.cluster || last < 0 || next == len(writes) {
				continue
			}
			found = append(found, split{[2]string{x.cluster, other}, x.span, false,
				fmt.Sprintf("%s accepted a write on %s at %.1f s, and %s on %s at %.1f s and on %s at %.1f s",
					x.cluster, x.node.name, x.to.Seconds(), other, writes[last].node.name, writes[last].to.Seconds(),
					writes[next].node.name, writes[next].to.Seconds())})
		}
	}
	return found
}

// stoppedBefore reports whether a cluster started before next, and has accepted no write since. The caller holds mu.
func (s *service) stoppedBefore(cluster, next string) bool {
	since := s.formations[next].at
	return s.formations[cluster].at < since &&
		!slices.ContainsFunc(s.writes, func(x write) bool { return x.cluster == cluster && x.from > since })
}

// checkSplitBrain returns a violation if there were two clusters where the guarantees allow only one.
func (s *service) checkSplitBrain() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, evidence := range s.splits() {
		reason := s.judgeSplit(evidence)
		if reason == "" {
			continue
		}
		text := fmt.Sprintf("split brain in %s: %s, although %s", s.title(), evidence.text, reason)
		if !s.setAside(s.knownSplit(evidence, reason), text) {
			return text
		}
	}
	return ""
}

// judgeSplit returns why the guarantees do not allow a split brain, or "" if they do. The caller holds mu.
func (s *service) judgeSplit(evidence split) string {
	a := s.lineage(evidence.clusters[0])
	b := s.lineage(evidence.clusters[1])
	nodes := s.membersOf(slices.Concat(a, b))
	faults := s.separators()
	hasFalseSeed := slices.ContainsFunc(slices.Concat(a, b), func(f *formation) bool { return f.falseSeed })
	// Excuse: DNS also acts as a network partition if a process had taken a seed's name through a stale record, or if
	// it hid the only voter after Recover from all pods that bootstrapped the second cluster; see
	// docs/failures.md#split-brain.
	if hasFalseSeed || s.missedRecoveredPod(evidence) {
		faults |= unresolved
	}
	cause := cmp.Or(s.formedApart(a, b, nodes, faults), s.formedApart(b, a, nodes, faults))
	if cause == nil {
		return "the second cluster formed while it could discover and reach the first"
	}
	healing := before(evidence.from, maxMerge)
	// Excuse: two clusters may take a minute to merge, from when the second formed or any of their nodes were last
	// apart; see docs/failures.md#split-brain.
	if cause.at < healing.from && !s.wasBroken(healing, faults, among(nodes)) {
		return notMerged
	}
	if s.isStatic() && !hasFalseSeed && !s.lackedVoters(evidence, cause) {
		return "the older cluster had enough voters to rule out another"
	}
	return ""
}

// missedRecoveredPod reports whether an operator recovered the older cluster on one pod, which was still its only voter
// when other pods bootstrapped without seeing it. The two quorums then need not intersect. The caller holds mu.
func (s *service) missedRecoveredPod(evidence split) bool {
	older := s.formations[evidence.clusters[0]]
	newer := s.formations[evidence.clusters[1]]
	if newer.at < older.at {
		older, newer = newer, older
	}
	pod := older.coordinator
	wasForced := older.previous != "" && slices.ContainsFunc(pod.recoverCalls, span{older.at, older.at}.overlaps)
	_, voters := s.votersIn(older.cluster, span{older.at, newer.at})
	wasMissed := newer.previous == "" && !slices.Contains(newer.visibleToAny, pod)
	return s.discovery == byDNS && wasForced && voters == 1 && wasMissed
}

// lineage returns the formation of a cluster, followed by those of the clusters that it was recovered from. The caller
// holds mu.
func (w *world) lineage(cluster string) (all []*formation) {
	for f := w.formations[cluster]; f != nil; f = w.formations[f.previous] {
		all = append(all, f)
	}
	return all
}

// membersOf returns the nodes that have founded one of the clusters, or have written to it. The caller holds mu.
func (s *service) membersOf(clusters []*formation) []*node {
	members := map[*node]bool{}
	for _, f := range clusters {
		members[f.coordinator] = true
		for _, n := range f.participants {
			members[n] = true
		}
		for _, x := range s.writes {
			members[x.node] = members[x.node] || x.cluster == f.cluster
		}
	}
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool { return !members[n] })
}

// formedApart returns the latest formation in the lineage own that could not avoid a split from the lineage other, or
// nil if there is none. That needs a link fault between their nodes at that time. The coordinator must also have been
// unable to see any node of the other cluster, unless it recovered from that cluster: a survivor may consent to a
// recovery, and yet continue with voters that return. The caller holds mu.
func (s *service) formedApart(own, other []*formation, nodes []*node, faults linkFault) *formation {
	root := other[len(other)-1]
	isRelated := slices.Contains(own, root)
	for _, f := range own {
		if slices.Contains(other, f) || f.at < root.at {
			break
		}
		attempt := before(f.at, maxLag)
		wasApart := s.wasBroken(attempt, faults, among(nodes)) || s.listedNoMember(f, other)
		sawOther := slices.ContainsFunc(f.visible, func(n *node) bool { return s.stayedIn(other, n, f.at) })
		// Excuse: a second cluster may form if some of their nodes were apart in the maxLag before, or if its
		// coordinator's seeds led to no member of the first; see docs/failures.md#split-brain. Unless the second is a
		// recovery from the first, its coordinator must also have seen no member of the first. With three or more fixed
		// seeds, judgeSplit also demands that the first had too few voters.
		if wasApart && (isRelated || !sawOther) {
			return f
		}
	}
	return nil
}

// listedNoMember reports whether the seeds of f's coordinator omitted a member of one of the clusters, and led to none
// that was still running. The caller holds mu.
func (s *service) listedNoMember(f *formation, clusters []*formation) bool {
	isUnlistedMember := func(l link) bool {
		return l.from == f.coordinator && slices.ContainsFunc(s.writes, func(x write) bool {
			return x.node == l.to && x.to <= f.at && contains(clusters, x.cluster)
		})
	}
	listedMember := slices.ContainsFunc(s.writes, func(x write) bool {
		isMember := x.id == f.ids[x.node] && x.to <= f.at-attemptTime && contains(clusters, x.cluster)
		return isMember && slices.Contains(f.visible, x.node)
	})
	return !listedMember && s.wasBroken(before(f.at, maxLag), unlisted, isUnlistedMember)
}

func contains(lineage []*formation, cluster string) bool {
	return slices.ContainsFunc(lineage, func(f *formation) bool { return f.cluster == cluster })
}

// stayedIn reports whether one incarnation of n wrote to one of the clusters both before and after an attempt that
// ended at the given time. The caller holds mu.
func (s *service) stayedIn(clusters []*formation, n *node, at time.Duration) bool {
	var id string
	for _, x := range s.writes {
		switch {
		case x.node != n || !contains(clusters, x.cluster):
		case x.to <= at-attemptTime:
			id = x.id
		case x.from >= at:
			return x.id == id
		}
	}
	return false
}

// lackedVoters reports whether the older of a static service's clusters had so few voters that the other seeds could
// form a second one. The caller holds mu.
func (s *service) lackedVoters(evidence split, cause *formation) bool {
	older := s.older(evidence.clusters[0], evidence.clusters[1])
	fewest, _ := s.votersIn(older.cluster, span{cause.at - maxLag, evidence.to + maxLag})
	_, most := s.votersIn(older.cluster, span{0, evidence.to + maxLag})
	// A cluster must start with this many voters, so having fewer is no excuse, unless one has left since.
	initial := min(s.bootstrapQuorum(), s.targetVoters())
	lostOne := slices.ContainsFunc(s.voterDrops, span{older.at - maxLag, older.at + maxLag}.overlaps)
	if most < initial && !lostOne {
		fewest = initial
	}
	return s.risksSplitBrain(fewest)
}

// secondOf returns the bootstrap time in seconds, with which a cluster's ID starts. The rest of it is random.
func secondOf(cluster string) uint64 {
	const randomBits = 30
	id, _ := strconv.ParseUint(cluster, 16, 64) // a node has formatted it
	return id >> randomBits
}

// older returns the older of two clusters. The caller holds mu.
func (w *world) older(a, b string) *formation {
	if cmp.Or(cmp.Compare(secondOf(a), secondOf(b)), cmp.Compare(w.formations[a].at, w.formations[b].at)) < 0 {
		return w.formations[a]
	}
	return w.formations[b]
}

// awaitMerge gives the sides of a split brain time to merge. It must run before planner.repair, which kills
// all nodes that are not seeds and would thus hide a cluster that fails to merge.
func (w *world) awaitMerge() {
	if !slices.ContainsFunc(w.services, (*service).isSplit) {
		return
	}
	w.logf("the network heals, and DNS recovers")
	w.heal()
	w.repairDNS()
	deadline := time.Now().Add(maxMerge + maxLag)
	for time.Now().Before(deadline) && slices.ContainsFunc(w.services, (*service).isSplit) {
		time.Sleep(probeInterval)
	}
}

// isSplit reports whether several clusters have accepted writes in the last few seconds.
func (s *service) isSplit() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	clusters := map[string]bool{}
	since := time.Since(s.start) - maxLag
	for _, x := range s.writes {
		if x.to > since {
			clusters[x.cluster] = true
		}
	}
	return len(clusters) > 1
}
