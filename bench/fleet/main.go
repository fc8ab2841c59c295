// Command fleet prints a table of the leader's traffic and the latency of Invalidate in clusters of 3 to 100
// instances. It runs in virtual time, so the results do not depend on the speed of the machine. It takes about a
// minute.
//
// All instances start together, with three static seeds and an empty cache, on links of 1 Gbit/s with a round trip of
// 1 ms. The command counts what the leader sends, without TCP's headers or encryption; a message is one write to a
// connection. The writes are single values of 100 bytes without a TTL, 50 per second, so none share a batch. "MB sent"
// is the traffic until all have joined. The times exclude CPU time, so those of a lone Invalidate count its round
// trips, which commit the removal and confirm that every instance has applied it.
//
// The idle traffic includes each instance's check-in, every 5 s. While any entry has a TTL, an idle leader also writes
// a timestamp every second.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

const (
	seeds     = 3
	roundTrip = time.Millisecond
	bandwidth = 125_000_000 // bytes per second
	valueSize = 100
	// period is the length of each measurement, and writes the number of writes in it.
	period = 10 * time.Second
	writes = 500
	// invalidations is the number of calls whose median latency is reported.
	invalidations = 21
)

func main() {
	matchAll := func(_, _ string) (bool, error) { return true, nil }
	// Virtual time requires a testing.T, which only testing.Main can provide.
	testing.Main(matchAll, []testing.InternalTest{{Name: "fleet", F: printTable}}, nil, nil)
}

func printTable(t *testing.T) {
	fmt.Println("| instances | idle: messages/s | kB/s | per write: messages | kB | all have joined after | " +
		"MB sent | `Invalidate`: on the leader | on a follower |")
	fmt.Println("|---|---|---|---|---|---|---|---|---|")
	for _, instances := range []int{3, 10, 30, 100} {
		synctest.Test(t, func(t *testing.T) {
			r := measure(t, instances)
			fmt.Printf("| %d | %.0f | %.0f | %.0f | %.1f | %.1f s | %.2f | %.1f ms | %.1f ms |\n", instances,
				r.idle.messages, r.idle.bytes/1e3, r.perWrite.messages, r.perWrite.bytes/1e3,
				r.joinTime.Seconds(), float64(r.joinBytes)/1e6,
				r.invalidateOnLeader.Seconds()*1e3, r.invalidateOnFollower.Seconds()*1e3)
		})
	}
}

type traffic struct{ messages, bytes float64 }

type result struct {
	idle      traffic // per second
	perWrite  traffic // in addition to the idle traffic
	joinTime  time.Duration
	joinBytes int64

	invalidateOnLeader, invalidateOnFollower time.Duration
}

// measure must run in a synctest bubble.
func measure(t *testing.T, instances int) (r result) {
	start := time.Now()
	c := startCluster(t, instances)
	r.joinTime = time.Since(start)
	leader := c.Leader()
	r.joinBytes = c.Net().Traffic(leader.Name).Bytes
	m, err := imdgo.OpenMap[int, []byte](leader.Cache, "m")
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(5 * time.Second) // new members are polled more often

	sentDuring := func(f func()) traffic {
		before := c.Net().Traffic(leader.Name)
		f()
		after := c.Net().Traffic(leader.Name)
		return traffic{float64(after.Writes - before.Writes), float64(after.Bytes - before.Bytes)}
	}
	idle := sentDuring(func() { time.Sleep(period) })
	busy := sentDuring(func() { write(t, m) })
	r.idle = traffic{idle.messages / period.Seconds(), idle.bytes / period.Seconds()}
	r.perWrite = traffic{(busy.messages - idle.messages) / writes, (busy.bytes - idle.bytes) / writes}
	r.invalidateOnLeader = timeInvalidate(t, leader)
	r.invalidateOnFollower = timeInvalidate(t, c.Followers()[0])
	return r
}

// timeInvalidate returns the median latency of a lone Invalidate on a node.
func timeInvalidate(t *testing.T, node *imdgotest.Node) time.Duration {
	m, err := imdgo.OpenMap[int, []byte](node.Cache, "m")
	if err != nil {
		t.Fatal(err)
	}
	latencies := make([]time.Duration, invalidations)
	for key := range latencies {
		time.Sleep(period / writes)
		start := time.Now()
		if err := m.Invalidate(t.Context(), key); err != nil {
			t.Fatal(err)
		}
		latencies[key] = time.Since(start)
	}
	slices.Sort(latencies)
	return latencies[invalidations/2]
}

// startCluster starts all instances together, and waits until they are ready.
func startCluster(t *testing.T, instances int) *imdgotest.Cluster {
	c := imdgotest.NewCluster(t, seeds, imdgotest.WithManualStart(),
		imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(205<<20), imdgo.WithLogger(slog.New(slog.DiscardHandler))))
	var names []string
	for i := range instances {
		name := fmt.Sprint("n", i+1)
		c.Net().LimitBandwidth(name, bandwidth, bandwidth)
		for _, other := range names {
			c.Delay(name, other, roundTrip/2)
		}
		names = append(names, name)
	}
	for _, name := range names {
		c.Start(name)
	}
	c.WaitReady()
	return c
}

// write spreads the writes evenly over one period.
func write(t *testing.T, m *imdgo.Map[int, []byte]) {
	var wg sync.WaitGroup
	for key := range writes {
		wg.Go(func() {
			if err := m.Set(context.Background(), key, make([]byte, valueSize)); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(period / writes)
	}
	wg.Wait()
}
