package main

import (
	"slices"

	"github.com/inelpandzic/imdgo"
)

// A client dials for each call, so its floor is the same call on a member.
func clientRows() []row {
	onMapOf := func(title string, p pattern, b body[writable]) call {
		return call{title + ", client", p, each(openClientMap, b), floor{"a member's call", write(b)}}
	}
	onCacheOf := func(title string, p pattern, b body[*imdgo.Cache]) call {
		return call{title + ", client", p, each(openClient, b), floor{"a member's call", each(openCache, b)}}
	}
	return group("client", onlyThree,
		with([]call{
			onMapOf("Map.Invalidate", consumed, invalidateKeys),
			onMapOf("Map.Delete", consumed, deleteKeys),
		}, small, longKeys, largeBatch),
		with([]call{
			onMapOf("Map.InvalidateAll", emptied, invalidateAll),
			onMapOf("Map.Clear", emptied, clearAll),
			onCacheOf("Cache.WaitReady", stored, waitReady),
			{"Map.GetOrLoad, client", fresh, on(openUncached, loadEach), otterLoad[record]()},
		}, small),
		with([]call{
			onCacheOf("Cache.InvalidateTags", consumed, invalidateTags),
			onCacheOf("Cache.DeleteTags", consumed, deleteTags),
		}, tagged, tagged.batched("1,000 tags", 1000)),
		partitioned(with([]call{onMapOf("PartitionedMap.Invalidate", consumed, invalidateKeys)}, small, largeBatch)),
	)
}

// openClient returns a client, with the contents of a new map in its cluster.
func openClient(f *fixture) (*imdgo.Cache, contents) {
	_, c := openWritable(f)
	options := slices.Concat(f.cluster("", budget).options, []imdgo.Option{imdgo.WithClientMode()})
	client := must(imdgo.New(options...))
	f.atEnd(func() { check(client.Close()) })
	return client, c
}

func openClientMap(f *fixture) (writable, contents) {
	client, c := openClient(f)
	if f.partitioned {
		return must(imdgo.OpenPartitionedMap[string, record](client, f.mapName, f.mapOptions()...)), c
	}
	return must(imdgo.OpenMap[string, record](client, f.mapName, f.mapOptions()...)), c
}

// openUncached is openClientMap for loads, which a client does not store.
func openUncached(f *fixture) (writable, contents) {
	m, c := openClientMap(f)
	c.size = nil
	return m, c
}
