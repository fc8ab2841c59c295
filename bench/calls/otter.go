package main

import (
	"bytes"
	"time"

	"github.com/maypok86/otter/v2"
	"github.com/maypok86/otter/v2/stats"
)

// ttl is the time to live on both sides. No entry expires during a run.
const ttl = time.Hour

type otterRecords = otter.Cache[string, record]

// newOtter returns a cache that evicts none of the row's entries.
func newOtter[K comparable, V any](f *fixture, recorder stats.Recorder) *otter.Cache[K, V] {
	entries := len(f.keys)
	if f.pattern == fresh || f.pattern == consumed {
		entries = maxNewKeys
	}
	return must(otter.New(&otter.Options[K, V]{
		MaximumSize:      entries + entries/4,
		ExpiryCalculator: otter.ExpiryWriting[K, V](ttl),
		Clock:            f.clock,
		StatsRecorder:    recorder,
	}))
}

func openOtter[V any](f *fixture) (*otter.Cache[string, V], contents) {
	c := newOtter[string, V](f, nil)
	f.atEnd(func() { c.StopAllGoroutines() })
	return c, contents{
		fill:  func(keys []string) { setInOtter(f, c, keys) },
		clear: c.InvalidateAll,
		has: func(key string) bool {
			_, found := c.GetEntryQuietly(key)
			return found
		},
		flush: c.CleanUp,
	}
}

func otterFloor[V any](name string, b body[*otter.Cache[string, V]]) floor {
	return floor{"otter " + name, on(openOtter[V], b)}
}

func setInOtter[V any](f *fixture, c *otter.Cache[string, V], keys []string) {
	value := f.value.(V)
	for _, key := range keys {
		c.Set(key, value)
	}
}

func otterSet[V any]() floor { return otterFloor("Set", setInOtter[V]) }

func otterHit[V any]() floor {
	return otterFloor("GetIfPresent", func(_ *fixture, c *otter.Cache[string, V], keys []string) {
		for _, key := range keys {
			hit(c.GetIfPresent(key))
		}
	})
}

func otterMiss[V any]() floor {
	return otterFloor("GetIfPresent", func(_ *fixture, c *otter.Cache[string, V], keys []string) {
		for _, key := range keys {
			miss(c.GetIfPresent(key))
		}
	})
}

func otterLoad[V any]() floor {
	return otterFloor("Get", func(f *fixture, c *otter.Cache[string, V], keys []string) {
		load := otter.LoaderFunc[string, V](loader[V](f))
		for _, key := range keys {
			must(c.Get(ctx, key, load))
		}
	})
}

func otterSetIfAbsent[V any]() floor {
	return otterFloor("SetIfAbsent", func(f *fixture, c *otter.Cache[string, V], keys []string) {
		value := f.value.(V)
		for _, key := range keys {
			hit(c.SetIfAbsent(key, value))
		}
	})
}

func otterCompute[V any](op otter.ComputeOp) floor {
	return otterFloor("Compute", func(_ *fixture, c *otter.Cache[string, V], keys []string) {
		for _, key := range keys {
			c.Compute(key, func(old V, _ bool) (V, otter.ComputeOp) { return old, op })
		}
	})
}

func otterUpdate[V any]() floor { return otterCompute[V](otter.WriteOp) }

func otterInvalidate[V any]() floor {
	return otterFloor("Invalidate", func(_ *fixture, c *otter.Cache[string, V], keys []string) {
		for _, key := range keys {
			hit(c.Invalidate(key))
		}
	})
}

func otterClear[V any]() floor {
	return otterFloor("InvalidateAll", func(_ *fixture, c *otter.Cache[string, V], _ []string) { c.InvalidateAll() })
}

func otterLen[V any]() floor {
	return otterFloor("EstimatedSize", func(f *fixture, c *otter.Cache[string, V], keys []string) {
		for range keys {
			expect(c.EstimatedSize() == f.entries, errMissed)
		}
	})
}

// imdgo returns a []byte that belongs to the caller, so otter's side of such a row makes a copy too.
var (
	otterHitCopy = otterFloor("GetIfPresent, and a copy", func(_ *fixture, c *otterBytes, keys []string) {
		for _, key := range keys {
			value, found := c.GetIfPresent(key)
			expect(found, errMissed)
			sink.bytes = bytes.Clone(value)
		}
	})
	otterLoadCopy = otterFloor("Get, and a copy", func(f *fixture, c *otterBytes, keys []string) {
		load := otter.LoaderFunc[string, []byte](loader[[]byte](f))
		for _, key := range keys {
			sink.bytes = bytes.Clone(must(c.Get(ctx, key, load)))
		}
	})
	otterSetCopy = otterFloor("Set of a copy", func(f *fixture, c *otterBytes, keys []string) {
		for _, key := range keys {
			c.Set(key, bytes.Clone(f.value.([]byte)))
		}
	})
	otterAllCopy = otterFloor("All, and copies", func(f *fixture, c *otterBytes, keys []string) {
		for range keys {
			all := map[string][]byte{}
			for key, value := range c.All() {
				all[key] = bytes.Clone(value)
			}
			expect(len(all) == f.entries, errMissed)
		}
	})
)

type otterBytes = otter.Cache[string, []byte]

var (
	otterEntry = otterFloor("GetEntry", func(_ *fixture, c *otterRecords, keys []string) {
		for _, key := range keys {
			hit(c.GetEntry(key))
		}
	})
	otterNoEntry = otterFloor("GetEntry", func(_ *fixture, c *otterRecords, keys []string) {
		for _, key := range keys {
			miss(c.GetEntry(key))
		}
	})
	otterExpire = otterFloor("SetExpiresAfter", func(_ *fixture, c *otterRecords, keys []string) {
		for _, key := range keys {
			c.SetExpiresAfter(key, ttl)
		}
	})
	otterAll = otterFloor("All", func(f *fixture, c *otterRecords, keys []string) {
		for range keys {
			expect(count(c.All()) == f.entries, errMissed)
		}
	})
	otterGetMany = floor{"otter GetIfPresent, into a map", each(openOtter[record],
		func(_ *fixture, c *otterRecords, keys []string) {
			sink.records = make(map[string]record, len(keys))
			for _, key := range keys {
				value, found := c.GetIfPresent(key)
				expect(found, errMissed)
				sink.records[key] = value
			}
		})}
	otterLoadMany = floor{"otter BulkGet", each(openOtter[record], func(f *fixture, c *otterRecords, keys []string) {
		values := must(c.BulkGet(ctx, keys, otter.BulkLoaderFunc[string, record](batchLoader(f))))
		expect(len(values) == len(keys), errMissed)
	})}
	otterDeleteIf = otterCompute[record](otter.InvalidateOp)
	otterNew      = floor{"otter New", plain(func(f *fixture) { newOtter[string, record](f, nil).StopAllGoroutines() })}
	otterStats    = floor{"otter Stats", func(f *fixture) side {
		c := newOtter[string, record](f, stats.NewCounter())
		f.atEnd(func() { c.StopAllGoroutines() })
		return plain(func(*fixture) { c.Stats() })(f)
	}}
)
