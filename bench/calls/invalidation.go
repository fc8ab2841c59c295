package main

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo"
)

type invalidated = imdgo.InvalidationMap[string, record]

func invalidationRows() []row {
	loads := []call{
		{"InvalidationMap.GetOrLoad, hit", stored, on(openInvalidation, loadLocally), otterLoad[record]()},
		{"InvalidationMap.GetOrLoad, miss", fresh, on(openInvalidation, loadLocally), otterLoad[record]()},
	}
	invalidate := call{"InvalidationMap.Invalidate", consumed,
		each(openInvalidation, func(_ *fixture, m *invalidated, keys []string) { check(m.Invalidate(ctx, keys...)) }),
		otterInvalidate[record]()}
	invalidateAll := call{"InvalidationMap.InvalidateAll", emptied,
		each(openInvalidation, func(_ *fixture, m *invalidated, _ []string) { check(m.InvalidateAll(ctx)) }),
		otterClear[record]()}
	return group("InvalidationMap", oneAndThree,
		with(loads, small, longKeys, largeValue, tagged,
			small.opened("RefreshAfter", imdgo.RefreshAfter(ttl/2)),
			small.opened("MaxStaleness", imdgo.MaxStaleness(5*time.Second))),
		with([]call{invalidate}, small, longKeys, smallBatch, largeBatch),
		with([]call{invalidateAll}, small),
	)
}

func openInvalidation(f *fixture) (*invalidated, contents) {
	options := append(f.mapOptions(), imdgo.MaxEntries(2*maxNewKeys))
	name := f.newMapName()
	m := must(imdgo.OpenInvalidationMap[string, record](f.cache(), name, options...))
	return m, contents{
		size:  func() int { return describeMap(f.cache(), name).Entries },
		fill:  func(keys []string) { loadLocally(f, m, keys) },
		clear: func() { check(m.InvalidateAll(ctx)) },
		has: func(key string) bool {
			return exists(m.GetOrLoad(ctx, key, func(context.Context, string) (record, error) {
				return record{}, imdgo.ErrNotFound
			}))
		},
	}
}

func loadLocally(f *fixture, m *invalidated, keys []string) {
	load := loader[record](f)
	for _, key := range keys {
		must(m.GetOrLoad(ctx, key, load))
	}
}
