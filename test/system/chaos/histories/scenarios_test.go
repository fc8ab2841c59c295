package histories

import (
	"bytes"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
)

// play runs the history that plan describes, and reports its violation.
func play(t *testing.T, plan func(*planner)) {
	var log bytes.Buffer
	cfg := Config{Dir: t.TempDir(), Log: slog.NewTextHandler(&log, nil)}
	var r Result
	synctest.Test(t, func(*testing.T) {
		p := &planner{world: newWorld(cfg), numAddrs: 10}
		plan(p)
		r, _ = p.execute(cfg)
	})
	if r.Violation != nil {
		t.Errorf("%s\n%s\n%s", r.Violation.Text, strings.Join(r.Timeline, "\n"), &log)
	}
}

// addSeeds adds a service with the given number of seeds, and returns them.
func (w *world) addSeeds(s *service, count int) []*node {
	s.name = "shop"
	s.maxVoters = 5
	s.deadTimeout = 15 * time.Second
	w.addService(s)
	for range count {
		s.seeds = append(s.seeds, s.newMember())
	}
	return s.seeds
}

func (s *service) addExtra() *node {
	x := &node{service: s, name: "x", extra: true}
	s.nodes = append(s.nodes, x)
	return x
}

func ip(last byte) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, last}) }

func (p *planner) startAt(n *node, last byte, seeds []*node) {
	p.add(n.name+" starts at "+ip(last).String(), func() { n.run(seeds, ip(last)) })
}

func (p *planner) kill(nodes ...*node) {
	for _, n := range nodes {
		p.terminate(n, "crashes", func(n *node) { n.crash(false) })
	}
}

func (p *planner) wait(d time.Duration) { p.last().pause += d }

// The seeds are changing from a, b, c to a, c, d, and DNS is stale. The name of c leads to b, and that of b to x, which
// must not conclude that it is c, and bootstrap with d.
func TestStaleNamesLeadBackToAnExtraProcess(t *testing.T) {
	play(t, func(p *planner) {
		s := &service{firstName: 'a', discovery: byName, addrsChange: true, seedsChange: true, seedRemoved: true}
		all := p.addSeeds(s, 4)
		a, b, c, d, x := all[0], all[1], all[2], all[3], s.addExtra()
		old := []*node{a, b, c}
		s.seeds = []*node{a, c, d}
		p.startAt(a, 1, s.seeds)
		p.startAt(b, 2, old)
		p.startAt(c, 3, s.seeds)
		p.startAt(d, 4, s.seeds)
		p.wait(maxLag)
		p.freezeDNS()
		p.kill(a, b, c, d)
		p.startAt(x, 2, s.seeds)
		p.startAt(b, 3, old)
		p.startAt(d, 4, s.seeds)
		p.wait(maxLag)
	})
}

// The only seed restarts at a new address, and DNS is stale for longer than a new node awaits contact. x holds the
// entries, but can reach the seed only once DNS has recovered.
func TestOnlySeedRestartsBehindAStaleRecord(t *testing.T) {
	play(t, func(p *planner) {
		s := &service{firstName: 'a', discovery: bySRV, minInstances: 1, addrsChange: true}
		seeds := p.addSeeds(s, 1)
		a, x := seeds[0], s.addExtra()
		p.startAt(a, 1, seeds)
		p.startAt(x, 2, seeds)
		p.wait(settleTime)
		p.freezeDNS()
		p.kill(a)
		p.startAt(a, 3, seeds)
		p.wait(4 * time.Second)
		p.add("DNS recovers", p.world.repairDNS)
		p.wait(settleTime)
	})
}

// The data directory of x belongs to its IP address, and that of a to its host name. Both restart at new addresses.
func TestProcessesWithDataDirectoriesChangeAddresses(t *testing.T) {
	play(t, func(p *planner) {
		s := &service{firstName: 'a', discovery: byName, addrsChange: true, durable: true}
		seeds := p.addSeeds(s, 3)
		a, x := seeds[0], s.addExtra()
		for i, n := range s.nodes {
			p.startAt(n, byte(1+i), seeds)
		}
		p.wait(settleTime)
		p.kill(a, x)
		p.startAt(a, 5, seeds)
		p.startAt(x, 6, seeds)
		p.wait(settleTime)
	})
}

func TestDataDirectoriesAtStaticIPs(t *testing.T) {
	play(t, func(p *planner) {
		seeds := p.addSeeds(&service{firstName: 'a', discovery: byDNS, minInstances: 2, durable: true}, 2)
		p.startAt(seeds[0], 1, seeds)
		p.startAt(seeds[1], 2, seeds)
		p.wait(settleTime)
		p.kill(seeds[0])
		p.startAt(seeds[0], 1, seeds)
	})
}

// The only replica of a partition vanishes with the machine of x, which the final repair does not bring back. The seeds
// are not ready until the partition has stopped waiting for it.
func TestSeedsAwaitAVanishedReplica(t *testing.T) {
	play(t, func(p *planner) {
		s := &service{firstName: 'a', discovery: byName, replicas: 1,
			options: []imdgo.Option{imdgo.WithPartitionCount(fewPartitions)}}
		seeds := p.addSeeds(s, 3)
		s.deadTimeout = 2 * maxResume
		x := s.addExtra()
		for i, n := range s.nodes {
			p.startAt(n, byte(1+i), seeds)
		}
		p.wait(maxLag)
		p.add("a partitioned map is filled", func() {
			if err := (&cutOffs{service: s}).fill(); err != nil {
				s.fail("%v", err)
			}
		})
		p.wait(maxLag)
		p.terminate(x, "disappears with its machine", func(n *node) { n.crash(true) })
		p.wait(maxLag)
	})
}

// DNS still lists b and c, which have exited. A firewall drops the connections of d to them, and rejects those to a. If
// it is lifted during a poll, all three have refused by the end of that poll, although they never did so together.
func TestFirewallIsLiftedDuringAPoll(t *testing.T) {
	// Polls start at random times, and fill most of each second, so some of these delays end within one.
	for delay := time.Duration(0); delay < time.Second; delay += 250 * time.Millisecond {
		t.Run(delay.String(), func(t *testing.T) {
			play(t, func(p *planner) {
				s := &service{firstName: 'a', discovery: byDNS, minInstances: 1, addrsChange: true}
				pods := p.addSeeds(s, 4)
				a, b, c, d := pods[0], pods[1], pods[2], pods[3]
				s.seeds = []*node{a, d} // the final repair starts no others
				p.startAt(b, 2, nil)
				p.startAt(c, 3, nil)
				p.kill(b, c)
				p.startAt(a, 1, nil)
				p.wait(settleTime)
				p.wantOneFormation(s)
				p.add("d starts behind a firewall", func() {
					d.rejectConnections()
					d.run(nil, ip(4))
				})
				p.wait(settleTime + delay)
				p.add("the firewall is lifted", p.world.heal)
				p.wait(settleTime)
				p.wantOneFormation(s)
			})
		})
	}
}

// wantOneFormation checks that exactly one cluster has formed so far, even if the guarantees would allow a second.
func (p *planner) wantOneFormation(s *service) {
	p.add("the clusters are counted", func() {
		s.mu.Lock()
		got := len(s.formations)
		s.mu.Unlock()
		if got != 1 {
			s.fail("%d clusters have formed, want 1", got)
		}
	})
}
