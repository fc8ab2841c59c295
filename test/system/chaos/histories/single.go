package histories

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// Little is promised while failures follow each other. Much more is promised if a single failure
// hits a service in which everything works.

// quiet is the time without events after which a service has dealt with a single failure.
const quiet = 10 * time.Second

// intact describes a service in which everything works, just before an event.
type intact struct {
	*service
	at        time.Duration
	cluster   string
	key       string // of an entry that all nodes have
	processes map[*node]*imdgo.Cache
}

// intact returns nil unless all members run in one cluster that has all of its voters, and nothing
// has disturbed them for a while.
func (s *service) intact() *intact {
	now := time.Since(s.start)
	recent := func(d span) bool { return now <= d.to+maxUnion }
	if !s.isSteady() || slices.ContainsFunc(slices.Concat(s.divided, s.confused), recent) {
		return nil
	}
	in := &intact{service: s, at: now, processes: map[*node]*imdgo.Cache{}}
	for _, n := range s.list {
		cache := n.process()
		if cache == nil || cache.Readable() != nil && !n.isDrained() {
			return nil
		}
		cluster, _ := incarnation(cache)
		if all, silent := votersOf(cache); silent > 0 || all < s.votes() || in.cluster != "" && cluster != in.cluster {
			return nil
		}
		in.cluster, in.processes[n] = cluster, cache
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, w := range s.kept {
		if age := now - w.to; age > lookEvery && age < maxView {
			in.key = key
		}
	}
	return in
}

// dependsOn reports whether the service may need a zone: the only member of another zone is
// drained, so its vote has no better place, and a problem says so.
func (in *intact) dependsOn(zone string) bool {
	isReported := func(p monitor.Problem) bool {
		return p.Name == "quorum_zone_dependent" && strings.Contains(p.Text, strconv.Quote(zone))
	}
	for n, cache := range in.processes {
		isAlone := !slices.ContainsFunc(in.list, func(o *node) bool { return o != n && o.zone == n.zone })
		if n.isDrained() && isAlone && slices.ContainsFunc(cache.Cluster().Problems(), isReported) {
			return true
		}
	}
	return false
}

// judge checks what the service has done about an event. Call it before the next event.
func (in *intact) judge(e event) {
	if e.restarts {
		if least, _ := in.votersIn(in.cluster, span{in.at, time.Since(in.start)}); in.isExposed(least) {
			in.fail("too few voters in %s: %s, and then only %d nodes vote, so the others could found a second "+
				"cluster behind a cut", in.title(), e.text, least)
		}
	}
	if time.Since(in.start) < in.at+quiet {
		return
	}
	if e.harmless && !in.tookWrite(in.cluster, in.at+maxView) {
		in.fail("no writes in %s: %s, and the cluster does not go on", in.title(), e.text)
	}
	for n, cache := range in.processes {
		if e.restarts && n.process() == cache && in.key != "" {
			in.judgeSurvivor(n, cache)
		}
	}
}

// judgeSurvivor checks that a process still has its entries, or says that they are lost.
func (in *intact) judgeSurvivor(n *node, cache *imdgo.Cache) {
	a := call.NewCaller(cache).Do(&call.Call{Kind: call.Read, Map: keptMap, Keys: []string{in.key}, Timeout: lookEvery})
	isLoss := func(p monitor.Problem) bool { return p.Name == "entries_lost" }
	switch {
	case a.Outcome != call.Absent || cache.Readable() != nil:
	case in.keepsOld:
		in.fail("old entries of %s lost: %s had them at %.1f s, and still runs", in.title(), n.name, in.at.Seconds())
	case !slices.ContainsFunc(cache.Cluster().Problems(), isLoss):
		in.fail("silent loss in %s: %s has dropped its entries, and no problem says so", in.title(), n.name)
	}
}

// tookWrite reports whether a cluster has taken a write that began after a time.
func (w *world) tookWrite(cluster string, after time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.writes, func(x write) bool { return x.cluster == cluster && x.from > after })
}

// fail records a broken promise, unless there is an earlier one.
func (w *world) fail(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	w.failure.CompareAndSwap(nil, &text)
}
