package integration

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// A follower receives nothing during a burst of writes, after which the cluster is quiet.
func TestFollowerCatchesUpAfterBurst(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		long, disks, nonVoter bool
		rate                  int
		pause, rtt, limit     time.Duration // rtt applies to the follower's link
	}{
		"nearby":       {rate: 2000, pause: time.Second, limit: 100 * time.Millisecond},
		"non-voter":    {long: true, nonVoter: true, rate: 1000, pause: time.Second, limit: 100 * time.Millisecond},
		"on disk":      {long: true, disks: true, rate: 500, pause: time.Second, limit: 100 * time.Millisecond},
		"distant":      {long: true, rate: 2000, pause: time.Second, rtt: 80 * time.Millisecond, limit: time.Second},
		"disconnected": {long: true, rate: 300, pause: 7 * time.Second, limit: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			if c.long {
				testtier.Long(t)
			}
			synctest.Test(t, func(t *testing.T) {
				pods, role := 3, monitor.RoleFollower
				if c.nonVoter {
					pods, role = 6, monitor.RoleNonVoter
				}
				f := newFleetOn(t, c.disks, pods, podBudget)
				f.setLinks(400*time.Microsecond, gigabit)
				leader := f.leader()
				follower := f.instanceOf(f.Node(nameWithRole(t, f.Cluster, role)))
				ok(t, follower.m.Set(ctx, -1, "old"))
				f.CutOneWay(leader.Name, follower.Name)
				stop := f.write(leader, c.rate, 100)
				time.Sleep(c.pause)
				stop()
				f.Heal()
				f.setLinks(f.rtt, f.egress)
				f.Delay(leader.Name, follower.Name, max(c.rtt, f.rtt)/2)
				atMost(t, "staleness", f.staleFor(leader, follower, -1), c.limit)
			})
		})
	}
}

// The other voters commit 160 entries during each of the follower's round trips.
func TestDistantFollowerKeepsUpWithSmallWrites(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		const rtt = 80 * time.Millisecond
		f := newFleet(t, 3, podBudget)
		leader, follower := f.leader(), f.follower()
		ok(t, follower.m.Set(ctx, -1, "old"))
		f.Delay(leader.Name, follower.Name, rtt/2)
		defer f.write(leader, 2000, 100)()
		time.Sleep(3 * time.Second)
		atMost(t, "staleness", f.staleFor(leader, follower, -1), 4*rtt)
	})
}

func TestLeaderDoesNotCopyLargeWritePerFollower(t *testing.T) {
	testtier.Long(t)
	for name, c := range map[string]struct {
		pods  int
		disks bool
	}{"in memory": {30, false}, "on disk": {10, true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleetOn(t, c.disks, c.pods, podBudget)
				leader := f.leader()
				ok(t, leader.m.Set(ctx, -1, ""))
				ok(t, f.Converged(ctx))
				f.setLinks(2*time.Millisecond, gigabit)
				before := footprint.Heap()
				done := make(chan error)
				go func() { done <- leader.m.SetMany(ctx, f.batch(500, 10_000)) }()
				time.Sleep(f.rtt / 4) // no follower has received anything yet
				atMost(t, "MB of live heap for a write of 5 MB", (footprint.Heap()-before)/1e6, 25)
				ok(t, <-done)
			})
		})
	}
}

// Heartbeats must not wait behind writes, whatever their size.
func TestWriteOnSlowLinkCausesNoElection(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		long, onFollower, partitioned bool
		pods, writers, size           int
		opts                          []imdgo.Option
	}{
		"one large write": {pods: 3, writers: 1, size: 290_000},
		"encrypted": {long: true, pods: 3, writers: 1, size: 290_000,
			opts: []imdgo.Option{imdgo.WithSecret("0123456789abcdefghijklmnopqrstuvwxyzABCD")}},
		"many writes":        {long: true, pods: 3, writers: 100, size: 10_000},
		"on a follower":      {long: true, onFollower: true, pods: 3, writers: 4, size: 290_000},
		"ten pods, large":    {long: true, pods: 10, writers: 1, size: 290_000},
		"ten pods":           {long: true, pods: 10, writers: 1, size: 100_000},
		"partitioned":        {long: true, partitioned: true, pods: 3, writers: 8, size: 100_000},
		"small, partitioned": {long: true, partitioned: true, pods: 3, writers: 100, size: 10_000},
	} {
		t.Run(name, func(t *testing.T) {
			if c.long {
				testtier.Long(t)
			}
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, c.pods, podBudget, c.opts...)
				p := f.leader()
				if c.onFollower {
					p = f.follower()
				}
				set := p.m.Set
				if c.partitioned {
					m, err := imdgo.OpenPartitionedMap[int64, string](p.Cache, "parts")
					ok(t, err)
					set = m.Set
					ok(t, set(ctx, -1, ""))
				}
				f.setLinks(2*time.Millisecond, 1e6)
				term := p.Cache.Stats().Term
				value := strings.Repeat("x", c.size)
				var writes latencies
				for range 10 {
					var wg sync.WaitGroup
					for range c.writers {
						wg.Go(func() { writes.measure(func() error { return set(ctx, f.lastKey.Add(1), value) }) })
					}
					wg.Wait()
					time.Sleep(2 * time.Second)
				}
				atMost(t, "failed writes", writes.failed, 0)
				atMost(t, "elections", p.Cache.Stats().Term-term, 0)
			})
		})
	}
}

// The follower's route becomes longer while fragments are always in flight.
func TestFollowerKeepsUpAfterItsLatencyRises(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, podBudget)
		f.setLinks(2*time.Millisecond, gigabit)
		leader, follower := f.leader(), f.follower()
		ok(t, follower.m.Set(ctx, -1, "old"))
		f.Net().LimitBandwidth(follower.Name, gigabit, 300_000)
		defer f.write(leader, 10, 50_000)()
		time.Sleep(time.Second)
		f.Net().LimitBandwidth(follower.Name, gigabit, 0)
		f.Delay(leader.Name, follower.Name, 80*time.Millisecond)
		time.Sleep(10 * time.Second)
		atMost(t, "staleness", f.staleFor(leader, follower, -1), time.Second)
	})
}
