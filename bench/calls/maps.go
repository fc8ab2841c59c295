package main

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo"
)

type records = imdgo.Map[string, record]

func mapRows() []row {
	authoritative := small.opened("Authoritative", imdgo.Authoritative())
	refreshed := small.opened("RefreshAfter", imdgo.RefreshAfter(ttl/2))
	bounded := small.opened("MaxStaleness", imdgo.MaxStaleness(5*time.Second))
	linearizable := small.opened("Linearizable", imdgo.Linearizable)
	copying := largeValue.opened("8 KB struct, CopyOnRead", imdgo.CopyOnRead())
	lru := small.opened("LRU", imdgo.LRU)
	waiting := small.opened("WaitForAll", imdgo.WaitForAll())
	return group("Map", oneAndThree,
		with(slices.Concat(mapHits[record](), mapReads, writes("Map")), small, longKeys, largeValue),
		with(slices.Concat(mapBatchReads, batches("Map")), smallBatch, largeBatch),
		with(slices.Concat(mapHits[[]int](), mapWrites[[]int]()), integers),
		with(mapHits[record](), refreshed, bounded, tagged, lru, copying),
		with(mapWrites[record](), refreshed, tagged, waiting),
		with(mapEntries, small, longKeys, largeValue, authoritative, bounded, linearizable),
		with([]call{mapSet[record]()}, authoritative),
		with(mapIncrement, counter),
		with(mapBytes, fewBytes, manyBytes),
		with(mapStructKey, small),
		with(mapWatch, small, largeValue),
	)
}

func (f *fixture) mapOptions() []imdgo.MapOption {
	return append([]imdgo.MapOption{imdgo.TTL(ttl)}, f.options...)
}

func openMap[V any](f *fixture) (*imdgo.Map[string, V], contents) {
	m := must(imdgo.OpenMap[string, V](f.cache(), f.newMapName(), f.mapOptions()...))
	return m, mapContents(f, m)
}

func mapContents[V any](f *fixture, m *imdgo.Map[string, V]) contents {
	return contents{
		fill: filler(f, func(keys []string) {
			check(m.SetMany(ctx, valuesOf[V](f, keys), imdgo.TTL(ttl)))
			m.GetMany(keys...)
		}),
		size:  m.Len,
		clear: func() { check(m.Clear(ctx)) },
		has: func(key string) bool {
			_, found := m.TTL(key)
			return found
		},
	}
}

// filler returns a function that passes its keys to fill in batches that a SetMany accepts. fill should also read the
// values, because the first read decodes them.
func filler(f *fixture, fill func(keys []string)) func([]string) {
	return func(keys []string) {
		for batch := range slices.Chunk(keys, f.entries) {
			fill(batch)
		}
	}
}

func mapHit[V any](_ *fixture, m *imdgo.Map[string, V], keys []string) {
	for _, key := range keys {
		hit(m.Get(key))
	}
}

func mapLoad[V any](f *fixture, m *imdgo.Map[string, V], keys []string) {
	load := loader[V](f)
	for _, key := range keys {
		must(m.GetOrLoad(ctx, key, load))
	}
}

func mapHits[V any]() []call {
	return []call{
		{"Map.Get, hit", stored, on(openMap[V], mapHit[V]), otterHit[V]()},
		{"Map.GetOrLoad, hit", stored, on(openMap[V], mapLoad[V]), otterLoad[V]()},
	}
}

func mapSet[V any]() call {
	set := func(f *fixture, m *imdgo.Map[string, V], keys []string) { check(m.Set(ctx, keys[0], f.value.(V))) }
	return call{"Map.Set", stored, each(openMap[V], set), otterSet[V]()}
}

// mapWrites returns the writes that depend most on the value and the options.
func mapWrites[V any]() []call {
	return []call{mapSet[V](), {"Map.GetOrLoad, miss", fresh, on(openMap[V], mapLoad[V]), otterLoad[V]()}}
}

func onMap(b body[*records]) opener { return on(openMap[record], b) }

var mapReads = []call{
	{"Map.Get, miss", absent, onMap(func(_ *fixture, m *records, keys []string) {
		for _, key := range keys {
			miss(m.Get(key))
		}
	}), otterMiss[record]()},
	{"Map.TTL", stored, onMap(func(_ *fixture, m *records, keys []string) {
		for _, key := range keys {
			hit(m.TTL(key))
		}
	}), otterEntry},
	{"Map.Len", stored, onMap(func(f *fixture, m *records, keys []string) {
		for range keys {
			expect(m.Len() == f.entries, errMissed)
		}
	}), otterLen[record]()},
	{"Map.All", stored, each(openMap[record], func(f *fixture, m *records, _ []string) {
		expect(count(m.All()) == f.entries, errMissed)
	}), otterAll},
	{"Map.Snapshot", stored, each(openMap[record], func(f *fixture, m *records, _ []string) {
		expect(count(m.Snapshot(ctx)) == f.entries, errMissed) // an error ends the iteration early
	}), otterAll},
}

var mapEntries = []call{
	{"Map.GetEntry, hit", stored, onMap(func(_ *fixture, m *records, keys []string) {
		for _, key := range keys {
			must(m.GetEntry(ctx, key))
		}
	}), otterEntry},
	{"Map.GetEntry, miss", absent, onMap(func(_ *fixture, m *records, keys []string) {
		for _, key := range keys {
			notFound(m.GetEntry(ctx, key))
		}
	}), otterNoEntry},
}

var mapBatchReads = []call{
	{"Map.GetMany", stored, each(openMap[record], func(_ *fixture, m *records, keys []string) {
		sink.records = m.GetMany(keys...)
		expect(len(sink.records) == len(keys), errMissed)
	}), otterGetMany},
}

var mapIncrement = []call{
	{"Map.Increment", stored, each(openMap[int64], func(_ *fixture, m *imdgo.Map[string, int64], keys []string) {
		must(m.Increment(ctx, keys[0], 1))
	}), otterUpdate[int64]()},
}

var mapBytes = []call{{"Map.Get, hit", stored, on(openMap[[]byte], mapHit[[]byte]), otterHitCopy}}

type structKey struct {
	Tenant string
	ID     int64
}

var mapStructKey = []call{
	{"Map.Get, hit of a struct key", stored, func(f *fixture) side {
		m := must(imdgo.OpenMap[structKey, record](f.cache(), f.newMapName(), f.mapOptions()...))
		values := map[structKey]record{}
		for _, key := range f.keys {
			values[structKey{key, 1}] = f.value.(record)
		}
		check(m.SetMany(ctx, values))
		return side{run: func(keys []string) {
			for _, key := range keys {
				hit(m.Get(structKey{key, 1}))
			}
		}}
	}, floor{"otter GetIfPresent", func(f *fixture) side {
		c := newOtter[structKey, record](f, nil)
		f.atEnd(func() { c.StopAllGoroutines() })
		for _, key := range f.keys {
			c.Set(structKey{key, 1}, f.value.(record))
		}
		return side{flush: c.CleanUp, run: func(keys []string) {
			for _, key := range keys {
				hit(c.GetIfPresent(structKey{key, 1}))
			}
		}}
	}}},
}

var mapWatch = []call{
	{"Map.Watch, a Set and its change", fresh, watchMap, otterSet[record]()},
	{"Map.WatchKeys, a Set and its change", stored, watchKeys, otterSet[record]()},
}

type changeBatches = iter.Seq2[[]imdgo.Change[string, record], error]

func watchMap(f *fixture) side {
	m, c := openMap[record](f)
	return watchSets(f, m, c, m.Watch)
}

func watchKeys(f *fixture) side {
	m, c := openMap[record](f)
	c.fill(f.keys) // before the watch starts, or a call would receive these changes instead of its own
	c.fill = nil
	return watchSets(f, m, c, func(ctx context.Context) changeBatches { return m.WatchKeys(ctx, f.keys...) })
}

// watchSets returns a side whose calls set a key, and wait until watch yields the change.
func watchSets(f *fixture, m *imdgo.Map[string, record], c contents, watch func(context.Context) changeBatches) side {
	limited, cancel := context.WithTimeout(ctx, patience+time.Duration(f.rounds)*4*f.time)
	next, stop := iter.Pull2(watch(limited))
	f.atEnd(stop)
	f.atEnd(cancel)
	receive := func() int {
		changes, err, ok := next()
		done(changes, ok, err)
		return len(changes)
	}
	receive() // the first batch is empty
	c.size = nil
	c.clear = func() {} // after a Clear, Watch may skip the next change
	return side{contents: c, run: func(keys []string) {
		for _, key := range keys {
			check(m.Set(ctx, key, f.value.(record)))
			for received := 0; received == 0; {
				received = receive()
			}
		}
	}}
}

func count[A, B any](all iter.Seq2[A, B]) (n int) {
	for range all {
		n++
	}
	return n
}
