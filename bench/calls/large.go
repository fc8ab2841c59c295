package main

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo"
)

// largeRows returns the rows that need a large cache.
func largeRows() []row {
	undisturbed := floor{"an undisturbed Set", each(openMillion, func(f *fixture, m *counters, keys []string) {
		check(m.Set(ctx, keys[0], f.value.(int64)))
	})}
	return slices.Concat(
		group("full", onlyOne, with([]call{
			{"Map.Get, hit", stored, on(openFull, mapHit[record]), otterHit[record]()},
			{"Map.GetOrLoad, hit", stored, on(openFull, mapLoad[record]), otterLoad[record]()},
		}, small.opened("full cache"))),
		group("million", oneAndThree, with([]call{
			{"Cluster.Verify, longest Set meanwhile", stored, longestSet(verify), undisturbed},
			{"OpenMap, longest Set during a change of policy", stored, longestSet(changePolicy), undisturbed},
		}, counter.opened("a million entries"))),
	)
}

// openFull returns a map that has filled a budget of 64 MiB, so that few of its values can stay decoded. The keys that
// remain become the row's keys.
func openFull(f *fixture) (*records, contents) {
	c := f.cluster("", int64(max(64<<20/f.shrink, 16<<20))).caller()
	m := must(imdgo.OpenMap[string, record](c, "full", f.mapOptions()...))
	random := rand.New(rand.NewPCG(f.seed, 2))
	for c.Stats().Evictions == 0 {
		check(m.SetMany(ctx, valuesOf[record](f, newKeys(random, 1000, f.keySize))))
	}
	awaitIdle()
	f.keys = nil
	for key := range m.All() {
		f.keys = append(f.keys, key)
	}
	slices.Sort(f.keys)
	return m, contents{}
}

type counters = imdgo.Map[string, int64]

const millionName = "million"

func millionCluster(f *fixture) *cluster { return f.cluster("", 1<<30) }

// openMillion returns a map with a million entries. The first call in a group fills it.
func openMillion(f *fixture) (*counters, contents) {
	m := must(imdgo.OpenMap[string, int64](millionCluster(f).caller(), millionName, f.mapOptions()...))
	random := rand.New(rand.NewPCG(f.seed, 2))
	for m.Len() < 1_000_000/f.shrink {
		check(m.SetMany(ctx, valuesOf[int64](f, newKeys(random, 10_000, f.keySize))))
	}
	return m, contents{}
}

// longestSet returns the side that calls Set without a pause for as long as disturb runs.
func longestSet(disturb func(*fixture)) opener {
	return func(f *fixture) side {
		m, _ := openMillion(f)
		var longest time.Duration
		run := func([]string) {
			result := make(chan error, 1)
			go func() { result <- try(func() { disturb(f) }) }()
			defer func() { check(<-result) }()
			longest = 0
			for i := 0; i == 0 || len(result) == 0; i++ {
				start := time.Now()
				check(m.Set(ctx, f.keys[i%len(f.keys)], f.value.(int64)))
				longest = max(longest, time.Since(start))
			}
		}
		return side{run: run, longest: func() time.Duration { return longest }}
	}
}

func verify(f *fixture) { must(millionCluster(f).caller().Cluster().Verify(ctx)) }

// changePolicy changes the policy to LRU and back. After each change it waits half a second more, because the instances
// may finish the change in the background.
func changePolicy(f *fixture) {
	c := millionCluster(f)
	caller := c.caller()
	for _, policy := range []imdgo.EvictionPolicy{imdgo.LRU, imdgo.S3FIFO} {
		m := must(imdgo.OpenMap[string, int64](caller, millionName, imdgo.TTL(ttl), policy))
		check(m.Set(ctx, f.keys[0], f.value.(int64))) // a write waits until the cluster has the options
		for _, cache := range c.caches {
			await("the new policy", func() bool { return describeMap(cache, millionName).Policy == policy.String() })
		}
		time.Sleep(time.Second / 2 / time.Duration(f.shrink))
	}
}
