package integration

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// dialCounter counts the connections that a node opens.
type dialCounter struct {
	imdgo.Network
	dials *atomic.Int64
}

func (n dialCounter) Dial(ctx context.Context, addr string) (net.Conn, error) {
	n.dials.Add(1)
	return n.Network.Dial(ctx, addr)
}

// startWithDelay starts three nodes with a secret and the given round-trip time, and counts their
// connections.
func (s *fixture) startWithDelay(t *testing.T, roundTrip time.Duration) *atomic.Int64 {
	s.Cluster = imdgotest.NewCluster(t, 3, imdgotest.WithManualStart(), imdgotest.WithCacheOptions(
		imdgo.WithMemoryBytes(1<<30), imdgo.WithMaxValueSize(8<<20),
		imdgo.WithSecret(strings.Repeat("0123456789abcdef", 4))))
	dials := new(atomic.Int64)
	for _, name := range []string{"n1", "n2", "n3"} {
		s.Net().Revive(name)
		s.Start(name, imdgo.WithNetwork(dialCounter{s.Net().Node(name), dials}))
	}
	s.WaitReady()
	ok(t, openOn[[]byte](t, s, "n1").Set(ctx, "page", nil))
	s.Delay("n1", "n2", roundTrip/2)
	s.Delay("n1", "n3", roundTrip/2)
	s.Delay("n2", "n3", roundTrip/2)
	time.Sleep(10 * time.Second) // until the partitions elect their leaders
	return dials
}

// Every node writes, which covers both the leader of the key's shard and its followers.
func TestWriteLargerThanOneFrame(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	forEachKind(t, "needs no new connection and few extra round trips", func(t *testing.T, s *fixture) {
		const roundTrip = 10 * time.Millisecond
		dials := s.startWithDelay(t, roundTrip)
		before := dials.Load()
		for _, n := range s.Nodes() {
			m := openOn[[]byte](t, s, n.Name)
			roundTrips := func(size int) float64 {
				var took []time.Duration
				for range 3 { // the median ignores a write that waits for an internal batch
					time.Sleep(20 * roundTrip)
					start := time.Now()
					ok(t, m.Set(ctx, "page", make([]byte, size)))
					took = append(took, time.Since(start))
				}
				slices.Sort(took)
				return float64(took[1]) / float64(roundTrip)
			}
			ok(t, m.Set(ctx, "page", make([]byte, 1_000_000))) // grows the flow control windows
			below, above := roundTrips(290_000), roundTrips(320_000)
			t.Logf("%s: %.1f round trips for 290 KB, %.1f for 320 KB", n.Name, below, above)
			if above > 1.2*below {
				t.Errorf("%s: 320 KB take more than 1.2 times the round trips of 290 KB", n.Name)
			}
		}
		if opened := dials.Load() - before; opened != 0 {
			t.Errorf("the nodes opened %d connections", opened)
		}
	})
}

// throttledBothWays also throttles the connections that a node dials.
type throttledBothWays struct{ throttledNetwork }

func (n throttledBothWays) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return throttledConn{c, n.on}, nil
}

// All nodes receive at 100 kB/s, so a write is in transit for longer than any timeout in Raft, the failure
// detector or the forwarding queue.
func TestLargeWriteOnSlowLinks(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "causes no election and no suspicion", func(t *testing.T, s *fixture) {
		s.Cluster = imdgotest.NewCluster(t, 3, imdgotest.WithManualStart(),
			imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(1<<30), imdgo.WithTimeout(time.Minute)))
		throttled := new(atomic.Bool)
		for _, name := range []string{"n1", "n2", "n3"} {
			s.Net().Revive(name)
			s.Start(name, imdgo.WithNetwork(throttledBothWays{throttledNetwork{s.Net().Node(name), throttled}}))
		}
		s.WaitReady()
		ok(t, openOn[[]byte](t, s, "n1").Set(ctx, "page", nil))
		time.Sleep(10 * time.Second)
		leader := s.Leader().Cache
		canceled, cancel := context.WithCancel(ctx)
		cancel() // so that Events does not wait for new events
		term, events := leader.Stats().Term, slices.Collect(leader.Cluster().Events(canceled, 0))
		throttled.Store(true)
		start := time.Now()
		for _, n := range s.Nodes() {
			ok(t, openOn[[]byte](t, s, n.Name).Set(ctx, "page", make([]byte, 1<<20)))
		}
		if took := time.Since(start); took < 10*time.Second {
			t.Errorf("the writes took only %v", took)
		}
		time.Sleep(3 * time.Second) // for the events of other nodes
		newEvents := slices.Collect(leader.Cluster().Events(canceled, events[len(events)-1].Seq))
		// The writes do hold up the check-ins, as they would invalidations.
		newEvents = slices.DeleteFunc(newEvents, func(e monitor.Event) bool { return e.Name == "check_in_overdue" })
		if now := leader.Stats().Term; now != term || len(newEvents) > 0 {
			t.Errorf("the term went from %d to %d, with the events %+v", term, now, newEvents)
		}
	})
}
