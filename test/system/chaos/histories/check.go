package histories

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

const (
	// probeInterval is the time between the writes on each node that show whether its cluster is available.
	probeInterval = time.Second
	// maxMerge is how long a split brain may outlast a network partition.
	maxMerge = time.Minute
	// maxRecovery is how long the members may take to recover once all faults are repaired. If the seeds do
	// not include all voters, awaitRecovery allows more, because the cluster first waits for voters that
	// may be dead: for WithDeadMemberTimeout, or for the minute during which DNS responses are remembered.
	maxRecovery = time.Minute
	// maxBootstrap is how long running pods may take to find each other in truncated DNS responses.
	maxBootstrap = 15 * time.Second
)

// write is an acknowledged write. It proves that the cluster was available at some point between the start and
// the end of the call.
type write struct {
	cluster string // cluster ID
	node    *node
	span
}

// Names implements [workload.Cluster].
func (s *service) Names() (all []string) {
	for _, n := range s.nodes {
		all = append(all, n.name)
	}
	return all
}

// incarnation returns a node's cluster ID and node ID. The cluster ID is empty if the node belongs to no
// cluster.
func incarnation(c *imdgo.Cache) (cluster, id string) {
	return call.ClusterOf(c), c.Stats().NodeID
}

// Do implements [workload.Cluster]. A service can lose all entries and bootstrap a new cluster, so Do
// prefixes each key with the cluster ID. If the node changes clusters during the call, a write's outcome is
// reported as unknown, and a read is discarded.
func (s *service) Do(name string, req *call.Call) (result call.Result, ok bool) {
	i := slices.IndexFunc(s.nodes, func(n *node) bool { return n.name == name })
	n := s.nodes[i]
	s.mu.Lock()
	cache := n.cache
	caller := n.caller
	number := n.number
	s.mu.Unlock()
	if cache == nil {
		time.Sleep(10 * time.Millisecond)
		return result, false
	}
	cluster, id := incarnation(cache)
	if cluster == "" {
		time.Sleep(10 * time.Millisecond)
		return result, false
	}
	if len(req.Keys) > 0 {
		req.Keys = []string{cluster + "/" + req.Keys[0]}
	}
	from := time.Since(s.start)
	isWrite := req.Kind >= call.Set && req.Kind <= call.DeleteIfVersion
	result = caller.Do(req)
	result.Process = number
	clusterAfter, idAfter := incarnation(cache)
	s.observe(n, clusterAfter, id, write{clusterAfter, n, span{from, time.Since(s.start)}}, isWrite &&
		result.Outcome == call.Done &&
		clusterAfter == cluster && idAfter == id)
	switch {
	case clusterAfter == cluster && idAfter == id:
	case isWrite:
		result = call.Result{Outcome: call.Unknown, Error: "node changed clusters during the call", Process: number}
	default:
		return result, false
	}
	return result, true
}

// acrossClusters is a service that uses the same keys in each of its clusters, like a real application.
type acrossClusters struct{ *service }

// Do implements [workload.Cluster].
func (s acrossClusters) Do(name string, req *call.Call) (result call.Result, ok bool) {
	i := slices.IndexFunc(s.nodes, func(n *node) bool { return n.name == name })
	n := s.nodes[i]
	s.mu.Lock()
	running := n.cache != nil
	caller := n.caller
	number := n.number
	s.mu.Unlock()
	if !running {
		return result, false
	}
	result = caller.Do(req)
	result.Process = number
	return result, true
}

// observe records that node n, with the given node ID, belongs to cluster, and reports a violation if that is
// the cluster of another service. It also records w if it was acknowledged.
func (s *service) observe(n *node, cluster, id string, w write, acknowledged bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if acknowledged {
		s.writes = append(s.writes, w)
		s.clusters[id] = cluster
	}
	if cluster == "" {
		return
	}
	if owner := s.owners[cluster]; owner == nil {
		s.owners[cluster] = s
		s.firstSeenAt[cluster] = w.to
	} else if owner != s {
		s.fail("mixed services: %s of %s holds the entries of %s after %.1f s", n.name, s.title(),
			owner.title(), w.to.Seconds())
	}
}

// probe periodically writes on all nodes. It also writes canaries: entries whose survival checkLostWrites verifies.
func (s *service) probe(ctx context.Context) {
	for i := 0; ctx.Err() == nil; i++ {
		var all sync.WaitGroup
		all.Go(func() { s.writeCanary(s.nodes[i%len(s.nodes)], i) })
		for j, n := range s.nodes {
			if s.autoscaled && (i+j)%probeEvery != 0 {
				continue
			}
			all.Go(func() {
				s.Do(n.name, &call.Call{
					Kind:    call.Set,
					Map:     "probes",
					Keys:    []string{n.name},
					Value:   1,
					Timeout: probeInterval / 2,
				})
				n.countVoters()
			})
		}
		all.Wait()
		time.Sleep(probeInterval)
	}
}

// checkSplitBrain returns a violation if there were two clusters where the guarantees allow only one:
// either a cluster accepted a write between two writes of another, or a cluster with entries merged into
// another.
func (s *service) checkSplitBrain() string {
	s.mu.Lock()
	all := s.writes
	merges := s.merges
	s.mu.Unlock()
	for _, at := range merges {
		if !s.wasPartitioned(span{at, at}) {
			return fmt.Sprintf("split brain in %s: a cluster with entries merged into an older one at %.1f s",
				s.title(), at.Seconds())
		}
	}
	clusters := map[string][]write{} // ordered by completion
	for _, x := range all {
		if x.node.service == s {
			clusters[x.cluster] = append(clusters[x.cluster], x)
		}
	}
	for _, x := range all {
		for other, writes := range clusters {
			if x.node.service != s || other == x.cluster {
				continue
			}
			after, _ := slices.BinarySearchFunc(writes, x.from, func(y write, t time.Duration) int {
				return cmp.Compare(y.to, t)
			})
			before := after - 1
			for after < len(writes) && writes[after].from <= x.to {
				after++
			}
			if before < 0 || after == len(writes) ||
				s.allowsSplitBrain(x.cluster, other, span{writes[before].from, writes[after].to}) {
				continue
			}
			return fmt.Sprintf("split brain in %s: %s accepted a write on %s at %.1f s, and %s on %s at %.1f s and on "+
				"%s at %.1f s", s.title(), x.cluster,
				x.node.name, x.to.Seconds(), other, writes[before].node.name, writes[before].to.Seconds(),
				writes[after].node.name, writes[after].to.Seconds())
		}
	}
	return ""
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
		if x.node.service == s && x.to > since {
			clusters[x.cluster] = true
		}
	}
	return len(clusters) > 1
}

// wasPartitioned reports whether the service's nodes were partitioned during t or shortly before. A DNS fault
// counts as a partition too, if two bootstrap quorums need not intersect. So do [service.recordUnlistedCluster] and
// [service.recordFalseSeed].
func (s *service) wasPartitioned(t span) bool {
	spans := s.partitions
	if s.fewSeeds || s.bootstrapQuorumOption == 1 || s.autoscaled || s.seedsChange {
		spans = slices.Concat(spans, s.dnsFaults)
	}
	for _, excuse := range []*span{s.unlisted.Load(), s.falseSeed.Load()} {
		if excuse != nil {
			spans = slices.Concat(spans, []span{*excuse})
		}
	}
	return slices.ContainsFunc(spans, func(d span) bool { return d.from <= t.to && t.from <= d.to+maxMerge })
}

// awaitBootstrap returns a violation if truncated DNS responses delay the first bootstrap, which has no voters to wait
// for. After a network partition, promises may delay it.
func (s *service) awaitBootstrap() (problem string) {
	if s.discovery != byDNS || s.dns.defaultLimit == 0 || len(s.partitions) > 0 {
		return ""
	}
	for start := time.Now(); time.Since(start) < maxBootstrap; time.Sleep(time.Second) {
		s.mu.Lock()
		n := len(s.bootstrappedAt)
		s.mu.Unlock()
		if n > 0 {
			return ""
		}
	}
	return fmt.Sprintf("no bootstrap of %s: all pods have been running for %v", s.title(), maxBootstrap)
}

// awaitRecovery waits until checkHealth passes. On timeout, it returns the remaining problem.
func (s *service) awaitRecovery() (problem string) {
	limit := maxRecovery
	if s.fewSeeds || s.seedRemoved || s.discovery != byName {
		limit += max(s.deadTimeout, time.Minute)
	}
	for start := time.Now(); time.Since(start) < limit; time.Sleep(time.Second) {
		problem = s.checkHealth()
		if problem == "" {
			return ""
		}
	}
	return fmt.Sprintf("no recovery of %s: %v after everything was repaired, %s", s.title(), limit, problem)
}

// checkHealth checks that all members are ready, and belong to one cluster that accepts writes. It returns
// the first problem, or "".
func (s *service) checkHealth() string {
	problems := make([]string, len(s.seeds))
	var all sync.WaitGroup
	for i, n := range s.seeds {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			if err := n.cache.WaitReady(ctx); err != nil {
				problems[i] = fmt.Sprintf("%s is not ready: %v", n.name, err)
			} else if a, ok := s.Do(n.name, &call.Call{
				Kind:    call.Set,
				Map:     "probes",
				Keys:    []string{n.name},
				Value:   2,
				Timeout: 5 * time.Second,
			}); !ok || a.Outcome != call.Done {
				problems[i] = fmt.Sprintf("a write on %s failed: %s", n.name, a.Error)
			}
		})
	}
	all.Wait()
	for _, p := range problems {
		if p != "" {
			return p
		}
	}
	first, _ := incarnation(s.seeds[0].cache)
	for _, n := range s.seeds[1:] {
		if other, _ := incarnation(n.cache); other != first {
			return fmt.Sprintf("%s belongs to the cluster %s, and %s to %s", s.seeds[0].name, first, n.name, other)
		}
	}
	for _, n := range s.seeds {
		for _, key := range s.seeds {
			if a, ok := s.Do(n.name, &call.Call{
				Kind:        call.Read,
				Map:         "probes",
				Keys:        []string{key.name},
				Consistency: call.Consistency{Linearizable: true},
				Timeout:     5 * time.Second,
			}); !ok || a.Outcome != call.Done {
				return fmt.Sprintf("%s does not find the write of %s: %s", n.name, key.name, a.Error)
			}
		}
	}
	return ""
}
