package histories

import (
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// This file checks isolated failures: those that hit a healthy service and are repaired before the next
// one. Many more guarantees hold for them than for overlapping failures.

// settleTime is how long a service may take to handle an isolated failure.
const settleTime = 10 * time.Second

// intact is the state of a healthy service just before an event.
type intact struct {
	*service
	at        time.Duration // when the state was recorded
	cluster   string
	canaryKey string                 // key of a recent canary (see writeCanary) that all nodes hold; may be empty
	processes map[*node]*imdgo.Cache // the running process of each seed
}

// intact returns the service's current state if it is healthy, and nil otherwise. Healthy means that all
// seeds are running in one cluster with all its voters, and that the service is not healing from a network
// partition or a DNS fault.
func (s *service) intact() *intact {
	now := time.Since(s.start)
	// Excuse: the checks of a lost zone or machine, and of simultaneous restarts, apply only to a healthy service with
	// fixed seeds whose last event was at least maxLag ago. Otherwise it may still be healing; see
	// docs/failures.md#healing.
	if !s.isStatic() || s.isHealing(cut|unresolved) {
		return nil
	}
	in := &intact{service: s, at: now, processes: map[*node]*imdgo.Cache{}}
	for _, n := range s.seeds {
		cache := n.process()
		if cache == nil || cache.Readable() != nil {
			return nil
		}
		cluster, _ := incarnation(cache)
		v := n.viewOf(cache)
		inOtherCluster := in.cluster != "" && cluster != in.cluster
		if v.unreachable > 0 || len(v.voters) < s.targetVoters() || inOtherCluster {
			return nil
		}
		in.cluster = cluster
		in.processes[n] = cache
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, w := range s.canaries {
		if age := now - w.to; age > probeInterval && age < maxLag && w.cluster == in.cluster {
			in.canaryKey = key
		}
	}
	return in
}

// check verifies how the service handled an event. Call it before the next event.
func (in *intact) check(e event) {
	if e.restarts {
		in.mu.Lock()
		fewest, _ := in.votersIn(in.cluster, span{in.at, time.Since(in.start)})
		in.mu.Unlock()
		if in.risksSplitBrain(fewest) {
			in.fail("too few voters in %s: %s, and then only %d nodes vote, so the rest could bootstrap another "+
				"cluster during a network partition", in.title(), e.text, fewest)
		}
	}
	if time.Since(in.start) < in.at+settleTime {
		return
	}
	if e.harmless && !in.acceptedWrite(in.cluster, in.at+maxLag) {
		in.fail("no writes in %s: %s, and the cluster stays unavailable", in.title(), e.text)
	}
	for n, cache := range in.processes {
		if e.restarts && n.process() == cache && in.canaryKey != "" {
			in.checkSurvivor(n, cache)
		}
	}
}

// checkSurvivor checks that a process still holds its entries, or reports their loss.
func (in *intact) checkSurvivor(n *node, cache *imdgo.Cache) {
	a := call.NewCaller(cache).Do(&call.Call{Kind: call.Read, Map: canaryMap, Keys: []string{in.canaryKey},
		Timeout: probeInterval})
	isLoss := func(p monitor.Problem) bool { return p.Name == "entries_lost" }
	hasDropped := a.Outcome == call.Absent && cache.Readable() == nil
	if hasDropped && !slices.ContainsFunc(cache.Cluster().Problems(), isLoss) {
		in.fail("silent loss in %s: %s dropped its entries, and reports no problem", in.title(), n.name)
	}
}

// acceptedWrite reports whether a cluster accepted a write that started after the given time.
func (s *service) acceptedWrite(cluster string, after time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.writes, func(x write) bool { return x.cluster == cluster && x.from > after })
}

// fail records a violation, unless there is an earlier one.
func (w *world) fail(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	w.failure.CompareAndSwap(nil, &text)
}
