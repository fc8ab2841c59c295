package integration

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

// The benchmarks in this file compare alternatives in alternating rounds and report the median of the
// rounds. -benchtime 20x sets the number of rounds.

// roundResults maps a metric name to its value in each round.
type roundResults map[string][]float64

func (f roundResults) add(name string, value float64) { f[name] = append(f[name], value) }

func (f roundResults) report(b *testing.B) {
	b.ReportMetric(0, "ns/op")
	for name, values := range f {
		b.ReportMetric(quantile(values, 0.5), name)
	}
}

func quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(values))[int(q*float64(len(values)))]
}

// leaderFirst opens a map on three nodes connected over TCP. The leader's handle comes first.
func leaderFirst[V any](b *testing.B) (all []*imdgo.Map[string, V]) {
	for _, c := range tcpNodes(b, 3, imdgo.WithMemoryBytes(256<<20)) {
		all = append(all, open[string, V](b, c, "m"))
		if c.Stats().Role == monitor.RoleLeader {
			slices.Reverse(all)
		}
	}
	return all
}

// hammer runs call in a loop on several goroutines for 300 ms. It returns the calls per second and the
// latency of each call in milliseconds.
func hammer(b *testing.B, callers int, call func(i int) error) (rate float64, times []float64) {
	const duration = 300 * time.Millisecond
	perCaller, start := make([][]float64, callers), time.Now()
	var all sync.WaitGroup
	for c := range callers {
		all.Go(func() {
			for at := start; at.Sub(start) < duration; {
				if err := call(c + callers*len(perCaller[c])); err != nil {
					b.Error(err)
					return
				}
				now := time.Now()
				perCaller[c], at = append(perCaller[c], now.Sub(at).Seconds()*1000), now
			}
		})
	}
	all.Wait()
	times = slices.Concat(perCaller...)
	return float64(len(times)) / time.Since(start).Seconds(), times
}

// counterWrites holds the different ways to write a counter, by name.
var counterWrites = map[string]func(m *imdgo.Map[string, int]) error{
	"Set":       func(m *imdgo.Map[string, int]) error { return m.Set(ctx, "k", 1) },
	"Update":    func(m *imdgo.Map[string, int]) error { _, err := m.Update(ctx, "k", plusOne); return err },
	"Increment": func(m *imdgo.Map[string, int]) error { _, err := m.Increment(ctx, "k", 1); return err },
	"loop": func(m *imdgo.Map[string, int]) (err error) {
		for stored := false; !stored && err == nil; {
			e, _ := m.GetEntry(ctx, "k")
			_, stored, err = m.SetIfVersion(ctx, "k", e.Version, e.Value+1)
		}
		return err
	},
}

// BenchmarkOneCounter updates one counter from 16 callers on each of three nodes.
func BenchmarkOneCounter(b *testing.B) {
	maps, f := leaderFirst[int](b), make(roundResults)
	for b.Loop() {
		sums := make(map[string]float64)
		for _, method := range []string{"loop", "Update", "Increment"} {
			var rates [3]float64
			var times [3][]float64
			var nodes sync.WaitGroup
			for i, m := range maps {
				nodes.Go(func() {
					rates[i], times[i] = hammer(b, 16, func(int) error { return counterWrites[method](m) })
				})
			}
			nodes.Wait()
			sums[method] = rates[0] + rates[1] + rates[2]
			f.add(method+"/s", sums[method])
			f.add(method+"-follower:leader", (rates[1]+rates[2])/2/rates[0])
			f.add(method+"-follower-p99-ms", quantile(slices.Concat(times[1:]...), 0.99))
		}
		f.add("Update:loop", sums["Update"]/sums["loop"])
		f.add("Increment:Update", sums["Increment"]/sums["Update"])
	}
	f.report(b)
}

// BenchmarkSingleNodeCounter compares 500 callers with one caller on a single node.
func BenchmarkSingleNodeCounter(b *testing.B) {
	m, f := open[string, int](b, newSingleNode(b), "m"), make(roundResults)
	for b.Loop() {
		for _, method := range []string{"loop", "Update", "Increment"} {
			one, _ := hammer(b, 1, func(int) error { return counterWrites[method](m) })
			many, _ := hammer(b, 500, func(int) error { return counterWrites[method](m) })
			f.add(method+"-500:1", many/one)
		}
	}
	f.report(b)
}

// BenchmarkUncontendedCounter compares median latencies without contention.
func BenchmarkUncontendedCounter(b *testing.B) {
	maps, f, order := leaderFirst[int](b), make(roundResults), []string{"Set", "Update", "Increment"}
	for b.Loop() {
		for i, role := range []string{"leader", "follower"} {
			_, times := hammer(b, 1, func(call int) error { return counterWrites[order[call%3]](maps[i]) })
			each := make(roundResults)
			for call, took := range times {
				each.add(order[call%3], took)
			}
			for _, method := range order[1:] {
				f.add(method+":Set-"+role, quantile(each[method], 0.5)/quantile(each["Set"], 0.5))
			}
		}
	}
	f.report(b)
}

// BenchmarkWatchedWrites runs 64 writers over 10,000 keys, with watchers on the same node.
func BenchmarkWatchedWrites(b *testing.B) {
	m, f := leaderFirst[string](b)[0], make(roundResults)
	keys, value := make([]string, 10_000), string(make([]byte, 100))
	for i := range keys {
		keys[i] = fmt.Sprintf("%016d", i)
	}
	rate := func(watchers, keysEach int) float64 {
		running, stop := context.WithCancel(ctx)
		var started, loops sync.WaitGroup
		defer loops.Wait()
		defer stop()
		for i := range watchers {
			started.Add(1)
			markStarted := sync.OnceFunc(started.Done)
			loops.Go(func() {
				for _, err := range m.WatchKeys(running, keys[i:i+keysEach]...) {
					if err != nil && running.Err() == nil {
						b.Error(err)
					}
					markStarted()
				}
			})
		}
		started.Wait()
		rate, _ := hammer(b, 64, func(i int) error { return m.Set(ctx, keys[i%len(keys)], value) })
		return rate
	}
	for b.Loop() {
		before, one, keyWatchers := rate(0, 0), rate(1, 0), rate(1000, 1)
		between, mapWatchers, after := rate(0, 0), rate(1000, 0), rate(0, 0)
		f.add("unwatched/s", between)
		f.add("1-watcher:none", 2*one/(before+between))
		f.add("1000-of-keys:none", 2*keyWatchers/(before+between))
		f.add("1000-of-map:none", 2*mapWatchers/(between+after))
	}
	f.report(b)
}

// BenchmarkWatchDelay measures the time from calling Set until a watcher on another node sees the change.
func BenchmarkWatchDelay(b *testing.B) {
	maps, arrived := leaderFirst[int](b), make(chan struct{}, 1)
	running, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		for _, err := range maps[2].Watch(running) {
			if err != nil && running.Err() == nil {
				b.Error(err)
			}
			arrived <- struct{}{}
		}
	}()
	<-arrived
	f := make(roundResults)
	for b.Loop() {
		_, times := hammer(b, 1, func(i int) error { defer func() { <-arrived }(); return maps[1].Set(ctx, "flag", i) })
		f.add("p50-ms", quantile(times, 0.5))
		f.add("p99-ms", quantile(times, 0.99))
	}
	f.report(b)
}

// BenchmarkIdleGet compares Get with MaxIdle and with a TTL.
func BenchmarkIdleGet(b *testing.B) {
	c, f := newSingleNode(b), make(roundResults)
	took := func(opt imdgo.MapOption) float64 {
		m := open[int, string](b, c, fmt.Sprintf("%T", opt), opt)
		for i := range 1024 {
			ok(b, m.Set(ctx, i, "value"))
		}
		start := time.Now()
		for i := range 1 << 21 {
			m.Get(i % 1024)
		}
		return time.Since(start).Seconds()
	}
	for b.Loop() {
		f.add("MaxIdle:TTL", took(imdgo.MaxIdle(time.Hour))/took(imdgo.TTL(time.Hour)))
	}
	f.report(b)
}
