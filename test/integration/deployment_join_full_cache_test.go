package integration

import (
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

const (
	joinBudget     = podBudget / 5
	joinValueSize  = 10_000
	maxJoinLatency = 20 * time.Millisecond // the p99 of writes while pods join
)

// newFullFleet returns three pods whose cache is full.
func newFullFleet(t *testing.T, disks bool, opts ...imdgo.Option) *fleet {
	f := newFleetOn(t, disks, 3, joinBudget, opts...)
	f.fill(joinBudget, joinValueSize)
	f.setLinks(time.Millisecond, gigabit)
	return f
}

// watchMemory checks p's accounting until the returned function is called. It may exceed joinBudget by a tenth,
// and must not make room by evicting.
func watchMemory(t *testing.T, p *instance) (stop func() *latencies) {
	entries := p.Cache.Stats().Entries
	return callAtRate(50, func() error {
		s := p.Cache.Stats()
		overBudget := s.UsedBytes > s.BudgetBytes || s.BudgetBytes > joinBudget*11/10
		if (overBudget || s.Entries < entries*99/100) && !t.Failed() {
			t.Errorf("%d of %d entries take %d of %d bytes", s.Entries, entries, s.UsedBytes, s.BudgetBytes)
		}
		return nil
	})
}

func TestPodsJoinFullCacheDuringWrites(t *testing.T) {
	testtier.Long(t)
	for name, c := range map[string]struct {
		pods, ingress, writes int // ingress is in bytes, and both rates are per second
		disks, overwrite      bool
		opts                  []imdgo.Option
	}{
		"a slow pod":            {pods: 1, ingress: 3e6, writes: 40}, // the writes exceed the log's share
		"near the limit":        {pods: 1, ingress: 6e6, writes: 110},
		"two slow pods":         {pods: 2, ingress: 3e6, writes: 40},
		"overwrites":            {pods: 1, ingress: 3e6, writes: 30, overwrite: true},
		"on disk":               {pods: 1, ingress: 3e6, writes: 40, disks: true},
		"consecutive snapshots": {pods: 8, writes: 300},
		"encrypted": {pods: 1, ingress: 3e6, writes: 40,
			opts: []imdgo.Option{imdgo.WithSecret("0123456789abcdefghijklmnopqrstuvwxyzABCD")}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFullFleet(t, c.disks, c.opts...)
				defer watchMemory(t, f.leader())()
				writer := f.follower()
				value := strings.Repeat("x", joinValueSize)
				stop := callAtRate(c.writes, func() error {
					if c.overwrite {
						return writer.m.Set(ctx, f.lastKey.Load()-rand.Int64N(3000), value)
					}
					return writer.m.Set(ctx, f.lastKey.Add(1), value)
				})
				pods := f.start(c.pods)
				for _, p := range pods {
					f.Net().LimitBandwidth(p.Name, gigabit, c.ingress)
				}
				joins := awaitReady(pods, time.Minute)
				writes := stop()
				atMost(t, "failed joins and writes", joins.failed+writes.failed, 0)
				atMost(t, "time per join", joins.percentile(100)/time.Duration(c.pods), 20*time.Second)
				atMost(t, "p99 of writes", writes.percentile(99), maxJoinLatency)
				atMost(t, "aborted transfers", f.abortedTransfers(), 0)
			})
		})
	}
}

// The pod receives more slowly than the application writes. The leader gives up each transfer within its memory
// limit and without stalling writes, and succeeds once they stop.
func TestLeaderAbortsTransferThatCannotKeepUp(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		baseline := footprint.Heap()
		f := newFullFleet(t, false)
		leader := f.leader()
		// The pods share one heap. Attribute to the leader all of it but the others' accounted memory, and the
		// overhead that the two followers have now.
		unaccounted := func() int64 {
			synctest.Wait()
			heap := footprint.Heap() - baseline
			for _, p := range f.instances {
				heap -= p.Cache.Stats().UsedBytes
			}
			return heap
		}
		followers := unaccounted() * 2 / 3
		defer watchMemory(t, leader)()
		stop := f.write(f.follower(), 200, joinValueSize)
		slow := f.start(1)
		f.Net().LimitBandwidth(slow[0].Name, gigabit, 1e6)
		var peak, peakHeap int64
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			synctest.Wait()
			if used := leader.Cache.Stats().UsedBytes; used > peak {
				peak = used
				peakHeap = used + unaccounted() - followers
			}
		}
		writes := stop()
		atMost(t, "failed writes", writes.failed, 0)
		atMost(t, "p99 of writes", writes.percentile(99), maxJoinLatency)
		atMost(t, "accounted memory in percent of the budget", peak*100/joinBudget, 110)
		atMost(t, "heap in percent of the budget", peakHeap*100/joinBudget, 110)
		if f.abortedTransfers() == 0 {
			t.Error("the leader has logged no aborted transfer")
		}
		f.Net().LimitBandwidth(slow[0].Name, gigabit, 0)
		atMost(t, "failed joins", awaitReady(slow, time.Minute).failed, 0)
		eventually(t, "the log is within its share", func() bool {
			return leader.Cache.Stats().LogBytes <= joinBudget/10
		})
	})
}

func TestSlowPodJoinsFullPartitionsDuringWrites(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, joinBudget)
		m, err := imdgo.OpenPartitionedMap[int64, string](f.follower().Cache, "parts")
		ok(t, err)
		value := strings.Repeat("x", joinValueSize)
		write := func() error { return m.Set(ctx, f.lastKey.Add(1), value) }
		for range joinBudget * 3 / 2 / joinValueSize {
			ok(t, write())
			time.Sleep(time.Millisecond)
		}
		f.setLinks(time.Millisecond, gigabit)
		stop := callAtRate(40, write)
		slow := f.start(1)[0]
		f.Net().LimitBandwidth(slow.Name, gigabit, 3e6)
		time.Sleep(20 * time.Second) // twice the time that its share of the entries needs
		writes := stop()
		if got, other := slow.Cache.Stats().Entries, f.leader().Cache.Stats().Entries; got < other*3/4 {
			t.Errorf("the new pod holds %d entries, and the leader %d", got, other)
		}
		atMost(t, "failed writes", writes.failed, 0)
		atMost(t, "aborted transfers", f.abortedTransfers(), 0)
		t.Log("writes:", writes) // those to a partition pause while its voters change
	})
}

// Loads fill the leader's link, so they would also fill its log long before the snapshot arrives.
func TestPodJoinsFullCacheDuringMissStorm(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFullFleet(t, false)
		f.setLinks(time.Millisecond, gigabit/20)
		maps := make(map[*instance]loadingMap)
		for _, p := range f.instances {
			maps[p] = p.m
		}
		stop := storm{perSecond: 400, size: joinValueSize}.start(f, maps)
		defer stop()
		time.Sleep(time.Second)
		atMost(t, "failed joins", awaitReady(f.start(1), 20*time.Second).failed, 0)
		atMost(t, "aborted transfers", f.abortedTransfers(), 0)
	})
}
