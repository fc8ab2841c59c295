package histories

import (
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// A listed service has a static list of two to five hosts, and a WithMinInstances below its length. Without data
// directories, it must then continue without the hosts that refuse connections, but not without those that are silent.

const (
	// A history has a listed service if its random seed is firstListed plus a multiple of listedEvery; see
	// firstAutoscaled.
	firstListed = 60_001
	listedEvery = 5
)

func isListed(seed uint64) bool { return seed >= firstListed && (seed-firstListed)%listedEvery == 0 }

var listedKinds = []kind{
	{"host stays down", (*planner).keepHostDown},
	{"fewest hosts start", (*planner).startFewestHosts},
	{"host is cut off", (*planner).cutOffHost},
	firewall,
}

// isElasticList reports whether WithMinInstances can have an effect on the service's static list.
func (s *service) isElasticList() bool {
	return s.discovery == byName && s.minInstances > 0 && !s.durable
}

// minQuorum returns the bootstrap quorum that follows from WithMinInstances.
func (s *service) minQuorum() int { return s.minInstances/2 + 1 }

// mayRunFewer reports whether WithMinInstances has an effect on each of the hosts, whose lists may have changed.
func (s *service) mayRunFewer(hosts []*node) bool {
	listsOthers := func(n *node) bool { return !slices.Equal(n.currentSeeds, hosts) }
	// Excuse: the checks of this file do not apply if the hosts have data directories, if their lists differ, or if the
	// list has shrunk to the minimum; see docs/configuration.md#two-hosts.
	return s.isElasticList() && s.minInstances < len(hosts) && !slices.ContainsFunc(hosts, listsOthers)
}

// keepHostDown crashes a host's process. The others must continue before it restarts.
func (p *planner) keepHostDown(s *service) bool {
	hosts := s.seeds
	n := p.pick(hosts, isUp)
	survivor := p.pick(hosts, func(other *node) bool { return other != n })
	if survivor == nil {
		return false
	}
	return p.terminate(n, "crashes, and stays down", func(n *node) {
		key, wasHealthy := s.markIfHealthy(hosts)
		n.crash(false)
		if wasHealthy && s.mayRunFewer(hosts) {
			s.wantProgress(survivor, key)
		}
	})
}

// startFewestHosts crashes the processes of all hosts, and restarts a bootstrap quorum, which must become ready.
func (p *planner) startFewestHosts(s *service) bool {
	hosts := s.seeds
	if slices.ContainsFunc(hosts, isDown) || s.minInstances >= len(hosts) {
		return false
	}
	var first []*node
	for i, j := range p.Perm(len(hosts)) {
		hosts[j].up = i < s.minQuorum()
		if hosts[j].up {
			first = append(first, hosts[j])
		}
	}
	start := restart(first)
	return p.add(fmt.Sprintf("%s crash, and only %s restart", namesOf(hosts), namesOf(first)), func() {
		_, wasHealthy := s.markIfHealthy(hosts)
		for _, n := range hosts {
			n.crash(false)
		}
		start()
		if !wasHealthy || !s.mayRunFewer(hosts) {
			return
		}
		if reason := first[0].awaitReady(maxResume); reason != "" {
			s.fail("no bootstrap of %s: %s is not ready after %v: %s", s.title(), first[0].name, maxResume, reason)
		}
	})
}

// cutOffHost makes the network drop all packets of a host, which may then restart. It must not continue alone.
func (p *planner) cutOffHost(s *service) bool {
	hosts := s.seeds
	n := p.pick(hosts, isUp)
	if n == nil || len(hosts) == 1 {
		return false
	}
	text := "the network drops all packets of " + n.name
	var restarted []*node
	if p.IntN(2) == 0 {
		restarted = []*node{n}
		text += ", which crashes and restarts"
	}
	crash := restart(restarted)
	p.partitioned = true
	return p.add(text, func() {
		key, wasHealthy := s.markIfHealthy(hosts)
		s.cut(func(from, to *node) bool { return (from == n) != (to == n) })
		crash()
		if !wasHealthy || !s.mayRunFewer(hosts) {
			return
		}
		time.Sleep(settleTime)
		if n.do(call.Set, key).Outcome == call.Done {
			s.fail("split brain in %s: %s accepts writes, although it reaches no other host", s.title(), n.name)
		}
	})
}
