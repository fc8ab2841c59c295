package main

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/contrib/cachestore"
	"github.com/inelpandzic/imdgo/contrib/sessionstore"
)

func cacheRows() []row {
	text := small.sized("string", 16, 100, func(r *rand.Rand) any { return letters(r, 32) })
	return slices.Concat(
		group("Cache", oneAndThree,
			with(untypedCalls, text, integers),
			with(tagRemovals, tagged, tagged.batched("1,000 tags", 1000)),
			with(openings, small),
		),
		group("lifetime", onlyOne, with(lifetimes, small), with(formatting, small)),
	)
}

// openUntyped returns the cache, with the contents of its default map.
func openUntyped(f *fixture) (*imdgo.Cache, contents) {
	c := f.cache()
	f.atEnd(func() { check(c.Cluster().Drop(ctx, "")) })
	return c, contents{
		fill: func(keys []string) {
			for _, key := range keys {
				check(c.Set(key, f.value, imdgo.TTL(ttl)))
				hit(c.Get(key)) // decodes the value
			}
		},
		has: func(key string) bool {
			_, found := c.Get(key)
			return found
		},
	}
}

var untypedCalls = []call{
	{"Cache.Get, hit", stored, on(openUntyped, func(_ *fixture, c *imdgo.Cache, keys []string) {
		for _, key := range keys {
			hit(c.Get(key))
		}
	}), otterHit[any]()},
	{"Cache.Get, miss", absent, on(openUntyped, func(_ *fixture, c *imdgo.Cache, keys []string) {
		for _, key := range keys {
			miss(c.Get(key))
		}
	}), otterMiss[any]()},
	{"Cache.Count", stored, on(openUntyped, func(f *fixture, c *imdgo.Cache, keys []string) {
		for range keys {
			expect(c.Count() == f.entries, errMissed)
		}
	}), otterLen[any]()},
	{"Cache.Set", stored, each(openUntyped, func(f *fixture, c *imdgo.Cache, keys []string) {
		check(c.Set(keys[0], f.value, imdgo.TTL(ttl)))
	}), otterSet[any]()},
	{"Cache.Delete", consumed, each(openUntyped, func(_ *fixture, c *imdgo.Cache, keys []string) {
		check(c.Delete(keys[0]))
	}), otterInvalidate[any]()},
}

// openCache returns the cache, with the contents of a new map.
func openCache(f *fixture) (*imdgo.Cache, contents) {
	_, c := openWritable(f)
	return f.cache(), c
}

func invalidateTags(_ *fixture, c *imdgo.Cache, tags []string) { check(c.InvalidateTags(ctx, tags...)) }
func deleteTags(_ *fixture, c *imdgo.Cache, tags []string)     { check(c.DeleteTags(ctx, tags...)) }

// In these rows, the only tag of an entry is its key.
var tagRemovals = []call{
	{"Cache.InvalidateTags", consumed, each(openCache, invalidateTags), otterInvalidate[record]()},
	{"Cache.DeleteTags", consumed, each(openCache, deleteTags), otterInvalidate[record]()},
}

var openings = []call{
	{"OpenMap", once, plain(func(f *fixture) { openMap[record](f) }), otterNew},
	{"OpenPartitionedMap", once, plain(func(f *fixture) { openPartitioned[record](f) }), otterNew},
	{"OpenInvalidationMap", once, plain(func(f *fixture) { openInvalidation(f) }), otterNew},
	{"cachestore.New", once, plain(func(f *fixture) { must(cachestore.New(f.cache(), f.newMapName())) }), otterNew},
	{"sessionstore.New", once, plain(func(f *fixture) { must(sessionstore.New(f.cache(), f.newMapName())) }), otterNew},
}

// lifetime returns the side that starts an instance, waits until it is ready, and ends it.
func lifetime(option imdgo.Option, end func(*imdgo.Store) error) opener {
	return plain(func(*fixture) {
		c := must(imdgo.New(option))
		defer c.Close()
		check(c.WaitReady(ctx))
		check(end(c))
	})
}

var lifetimes = []call{
	{"New + Cache.Close", once, lifetime(silent, (*imdgo.Cache).Close), otterNew},
	{"New + Cache.Close, Config", once, lifetime(&imdgo.Config{LogLevel: "off"}, (*imdgo.Store).Close), otterNew},
	{"New + Cache.Leave", once, lifetime(silent, func(c *imdgo.Cache) error { return c.Leave(ctx) }), otterNew},
}

var sprint = floor{"fmt.Sprint of a number", plain(func(f *fixture) { sink.text = fmt.Sprint(f.entries) })}

var partialError = &imdgo.PartialError[string]{Partitions: map[int]error{1: imdgo.ErrTimeout}}

var formatting = []call{
	{"ChangeKind.String", stored, plain(func(*fixture) { sink.text = imdgo.EntrySet.String() }), sprint},
	{"EvictionPolicy.String", stored, plain(func(*fixture) { sink.text = imdgo.LRU.String() }), sprint},
	{"EvictionPolicy.MarshalText + EvictionPolicy.UnmarshalText", stored, plain(func(*fixture) {
		check(new(imdgo.EvictionPolicy).UnmarshalText(must(imdgo.LRU.MarshalText())))
	}), sprint},
	{"PartialError.Error", stored, plain(func(*fixture) { sink.text = partialError.Error() }), sprint},
	{"PartialError.Unwrap", stored, plain(func(*fixture) {
		expect(len(partialError.Unwrap()) == 1, errMissed)
	}), sprint},
}
