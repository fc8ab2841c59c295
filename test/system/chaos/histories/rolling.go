package histories

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// A rolling replacement models a Kubernetes Deployment whose old pods exit without calling Close. Each pod
// is killed after its replacement is ready, so no entry may be lost, and writes may pause only briefly.

const (
	// A history is a rolling replacement if its random seed is a multiple of rollingEvery. Drawing that
	// choice from the random source would change all other histories, including those that find the planted
	// bugs.
	rollingEvery = 10
	// maxRollingStall is how long a write may take after a pod is killed.
	maxRollingStall = 5 * time.Second
	rollingMap      = "rolling"
)

// replacement is one step of a rolling replacement.
type replacement struct {
	old, next *node
	startup   time.Duration // from the start of next until its first probe
	grace     time.Duration // from the time that next is ready until old is killed
	delay     time.Duration // from the kill until the next replacement
	blackhole bool          // after the kill, connections to old time out instead of being refused
}

// planRolling generates a history in which all members of a service are replaced.
func (p *planner) planRolling(s *service) {
	p.startService(s)
	p.pause(settled)
	pace := oneOf(p, 20*time.Millisecond, 300*time.Millisecond, 2*time.Second, 10*time.Second)
	pause := func() time.Duration { return time.Duration(p.Float64() * 2 * float64(pace)).Round(time.Millisecond) }
	old := slices.Clone(s.seeds)
	p.Shuffle(len(old), func(i, j int) { old[i], old[j] = old[j], old[i] })
	s.seeds = nil
	var steps []replacement
	for _, n := range old {
		next := p.newPod(s)
		n.up = false
		next.up = true
		s.seeds = append(s.seeds, next)
		steps = append(steps, replacement{n, next, pause(), pause(), oneOf(p, 0, pause()), p.IntN(2) == 0})
	}
	p.add(fmt.Sprintf("a rolling replacement of %s without Close starts, with pauses of about %v", s.title(), pace),
		func() { s.replaceMembers(steps) })
	p.last().kind = "rolling replacement without Close"
	p.last().service = s
}

// replaceMembers replaces the members and checks the result. It does nothing unless all of them are running.
func (s *service) replaceMembers(steps []replacement) {
	if slices.ContainsFunc(steps, func(r replacement) bool { return r.old.process() == nil }) {
		return
	}
	var problem string
	for _, r := range steps {
		problem = cmp.Or(problem, r.old.awaitReady(maxRecovery))
	}
	problem = cmp.Or(problem, steps[0].old.do(call.Set, "before").Error)
	if problem != "" {
		s.fail("no bootstrap of %s: %s", s.title(), problem)
		return
	}
	keys := []string{"before"}
	var writes sync.WaitGroup
	defer writes.Wait()
	for _, r := range steps {
		s.logf("%s starts at %v", r.next.name, r.next.plannedAddr)
		r.next.run(s.seeds, r.next.plannedAddr)
		time.Sleep(r.startup)
		if reason := r.next.awaitProbes(maxRecovery); reason != "" {
			s.fail("stuck rolling replacement of %s: %s is not ready after %v: %s", s.title(), r.next.name,
				maxRecovery, reason)
			return
		}
		time.Sleep(r.grace)
		s.logf("%s is ready, and %s is killed", r.next.name, r.old.name)
		r.old.crash(r.blackhole)
		r.old.addr = netip.Addr{}
		s.publishDNS()
		keys = append(keys, r.next.name)
		writes.Go(func() { // waiting for the write would slow the replacement down
			if a := r.next.do(call.Set, r.next.name); a.Outcome != call.Done {
				s.fail("no writes in %s: a write on %s did not succeed within %v after %s was killed: %s", s.title(),
					r.next.name, maxRollingStall, r.old.name, a.Error)
			}
		})
		time.Sleep(r.delay)
	}
	writes.Wait()
	last := steps[len(steps)-1].next
	for _, key := range keys {
		if a := last.do(call.Read, key); a.Outcome != call.Done {
			s.fail("lost write in %s: after a rolling replacement, %s does not find %q: %s", s.title(), last.name, key,
				a.Error)
		}
	}
}

// awaitReady waits for a node to become ready. It returns "" on success, and otherwise the reason.
func (n *node) awaitReady(timeout time.Duration) string {
	cache := n.process()
	if cache == nil {
		return "not running"
	}
	return call.NewCaller(cache).Do(&call.Call{Kind: call.Ready, Timeout: timeout}).Error
}

// awaitProbes is like awaitReady, but waits as a Deployment does: for the checks behind /startupz and /readyz.
func (n *node) awaitProbes(timeout time.Duration) string {
	cache := n.process()
	if cache == nil {
		return "not running"
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	probes := manage.Of(cache).Probes
	for _, check := range []func(context.Context) error{probes.CheckStarted, probes.CheckReady} {
		if err := check(ctx); err != nil {
			return err.Error()
		}
	}
	return ""
}

// do writes or reads a key of the rollingMap. Unlike [service.Do], it uses the same key in every
// cluster, so it notices if a new cluster has replaced the old one.
func (n *node) do(kind call.Kind, key string) call.Result {
	return call.NewCaller(n.process()).Do(&call.Call{Kind: kind, Map: rollingMap, Keys: []string{key}, Value: 1,
		Linearizable: true, Timeout: maxRollingStall})
}
