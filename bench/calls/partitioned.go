package main

import (
	"slices"

	"github.com/inelpandzic/imdgo"
)

type partitions = imdgo.PartitionedMap[string, record]

func partitionedRows() []row {
	return group("PartitionedMap", oneAndThree,
		partitioned(with(slices.Concat(partitionedGets, partitionedReads, writes("PartitionedMap")),
			small, longKeys, largeValue)),
		partitioned(with(slices.Concat(partitionedBatchReads, batches("PartitionedMap")), smallBatch, largeBatch)),
		partitioned(with(partitionedGets, small.opened("Authoritative", imdgo.Authoritative()), tagged)),
		partitioned(with(partitionedIncrement, counter)),
		partitioned(with(partitionedMiss, small)),
		partitioned(with(tagRemovals, tagged.opened("tags, partitioned", tagged.options...))),
	)
}

// partitioned makes the calls of t that suit either kind of map open a partitioned one.
func partitioned(t table) table {
	for i := range t.inputs {
		t.inputs[i].partitioned = true
	}
	return t
}

func openPartitioned[V any](f *fixture) (*imdgo.PartitionedMap[string, V], contents) {
	m := must(imdgo.OpenPartitionedMap[string, V](f.cache(), f.newMapName(), f.mapOptions()...))
	return m, contents{
		fill: filler(f, func(keys []string) {
			check(m.SetMany(ctx, valuesOf[V](f, keys)))
			must(m.GetMany(ctx, keys...))
		}),
		size:  func() int { return must(m.Len(ctx)) },
		clear: func() { check(m.Clear(ctx)) },
		has:   func(key string) bool { return exists(m.TTL(ctx, key)) },
	}
}

func onPartitions(b body[*partitions]) opener { return on(openPartitioned[record], b) }

var partitionedGets = []call{
	{"PartitionedMap.Get, hit", stored, onPartitions(func(_ *fixture, m *partitions, keys []string) {
		for _, key := range keys {
			must(m.Get(ctx, key))
		}
	}), otterHit[record]()},
	{"PartitionedMap.Get, miss", absent, onPartitions(func(_ *fixture, m *partitions, keys []string) {
		for _, key := range keys {
			notFound(m.Get(ctx, key))
		}
	}), otterMiss[record]()},
}

var partitionedReads = []call{
	{"PartitionedMap.GetOrLoad, hit", stored, onPartitions(func(f *fixture, m *partitions, keys []string) {
		load := loader[record](f)
		for _, key := range keys {
			must(m.GetOrLoad(ctx, key, load))
		}
	}), otterLoad[record]()},
	{"PartitionedMap.GetEntry", stored, onPartitions(func(_ *fixture, m *partitions, keys []string) {
		for _, key := range keys {
			must(m.GetEntry(ctx, key))
		}
	}), otterEntry},
	{"PartitionedMap.TTL", stored, onPartitions(func(_ *fixture, m *partitions, keys []string) {
		for _, key := range keys {
			must(m.TTL(ctx, key))
		}
	}), otterEntry},
	{"PartitionedMap.Len", stored, each(openPartitioned[record], func(f *fixture, m *partitions, _ []string) {
		expect(must(m.Len(ctx)) == f.entries, errMissed)
	}), otterLen[record]()},
	{"PartitionedMap.All", stored, each(openPartitioned[record], func(f *fixture, m *partitions, _ []string) {
		expect(count(m.All(ctx)) == f.entries, errMissed) // an error ends the iteration early
	}), otterAll},
}

var partitionedBatchReads = []call{
	{"PartitionedMap.GetMany", stored, each(openPartitioned[record], func(_ *fixture, m *partitions, keys []string) {
		sink.records = must(m.GetMany(ctx, keys...))
		expect(len(sink.records) == len(keys), errMissed)
	}), otterGetMany},
}

var partitionedIncrement = []call{
	{"PartitionedMap.Increment", stored, each(openPartitioned[int64],
		func(_ *fixture, m *imdgo.PartitionedMap[string, int64], keys []string) {
			must(m.Increment(ctx, keys[0], 1))
		}), otterUpdate[int64]()},
}

var partitionedMiss = []call{
	{"PartitionedMap.GetOrLoad, miss against a Map", fresh, on(openWritable, loadEach),
		floor{"a Map's miss", onMap(mapLoad[record])}},
}
