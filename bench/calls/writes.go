package main

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo"
)

// writable holds the methods that a Map and a PartitionedMap share, and that are too slow to notice an interface.
type writable interface {
	GetEntry(context.Context, string, ...imdgo.ReadOption) (imdgo.Entry[record], error)
	Set(context.Context, string, record, ...imdgo.WriteOption) error
	SetIfAbsent(context.Context, string, record, ...imdgo.WriteOption) (imdgo.Version, bool, error)
	SetIfVersion(context.Context, string, imdgo.Version, record, ...imdgo.WriteOption) (imdgo.Version, bool, error)
	SetMany(context.Context, map[string]record, ...imdgo.WriteOption) error
	Update(context.Context, string, func(record, bool) (record, error), ...imdgo.WriteOption) (record, error)
	Expire(context.Context, string, time.Duration) (bool, error)
	Persist(context.Context, string) (bool, error)
	Delete(context.Context, ...string) error
	DeleteIfVersion(context.Context, string, imdgo.Version) (bool, error)
	GetAndDelete(context.Context, string) (record, bool, error)
	Clear(context.Context) error
	Invalidate(context.Context, ...string) error
	InvalidateAll(context.Context) error
	GetOrLoad(context.Context, string, func(context.Context, string) (record, error),
		...imdgo.WriteOption) (record, error)
	GetOrLoadMany(context.Context, []string, func(context.Context, []string) (map[string]record, error),
		...imdgo.WriteOption) (map[string]record, error)
}

func openWritable(f *fixture) (writable, contents) {
	if f.partitioned {
		return openPartitioned[record](f)
	}
	return openMap[record](f)
}

func write(b body[writable]) opener { return each(openWritable, b) }

// versioned is a map with the versions of its entries.
type versioned struct {
	writable
	versions map[string]imdgo.Version
}

func openVersioned(f *fixture) (versioned, contents) {
	m, c := openWritable(f)
	versions := map[string]imdgo.Version{}
	fill := c.fill
	c.fill = func(keys []string) {
		fill(keys)
		for _, key := range keys {
			versions[key] = must(m.GetEntry(ctx, key)).Version
		}
	}
	return versioned{m, versions}, c
}

// writes returns the writes of one key, or of all, for a kind of map.
func writes(kind string) []call {
	return append(removals(kind), []call{
		{kind + ".Set", stored, write(func(f *fixture, m writable, keys []string) {
			check(m.Set(ctx, keys[0], f.value.(record)))
		}), otterSet[record]()},
		{kind + ".GetOrLoad, miss", fresh, on(openWritable, loadEach), otterLoad[record]()},
		{kind + ".SetIfAbsent", fresh, write(func(f *fixture, m writable, keys []string) {
			done(m.SetIfAbsent(ctx, keys[0], f.value.(record)))
		}), otterSetIfAbsent[record]()},
		{kind + ".SetIfVersion", stored, each(openVersioned, func(f *fixture, m versioned, keys []string) {
			version, ok, err := m.SetIfVersion(ctx, keys[0], m.versions[keys[0]], f.value.(record))
			done(version, ok, err)
			m.versions[keys[0]] = version
		}), otterUpdate[record]()},
		{kind + ".Update", stored, write(func(_ *fixture, m writable, keys []string) {
			must(m.Update(ctx, keys[0], func(old record, _ bool) (record, error) {
				old.ID++
				return old, nil
			}))
		}), otterUpdate[record]()},
		{kind + ".Expire", stored, write(func(_ *fixture, m writable, keys []string) {
			expect(must(m.Expire(ctx, keys[0], ttl)), errMissed)
		}), otterExpire},
		{kind + ".Persist", stored, write(func(_ *fixture, m writable, keys []string) {
			expect(must(m.Persist(ctx, keys[0])), errMissed)
		}), otterExpire},
		{kind + ".DeleteIfVersion", consumed, each(openVersioned, func(_ *fixture, m versioned, keys []string) {
			expect(must(m.DeleteIfVersion(ctx, keys[0], m.versions[keys[0]])), errMissed)
		}), otterDeleteIf},
		{kind + ".GetAndDelete", consumed, write(func(_ *fixture, m writable, keys []string) {
			done(m.GetAndDelete(ctx, keys[0]))
		}), otterInvalidate[record]()},
		{kind + ".Clear", emptied, write(clearAll), otterClear[record]()},
		{kind + ".InvalidateAll", emptied, write(invalidateAll), otterClear[record]()},
	}...)
}

func removals(kind string) []call {
	return []call{
		{kind + ".Delete", consumed, write(deleteKeys), otterInvalidate[record]()},
		{kind + ".Invalidate", consumed, write(invalidateKeys), otterInvalidate[record]()},
	}
}

// batches returns the calls that take several keys, for a kind of map.
func batches(kind string) []call {
	loadMany := write(func(f *fixture, m writable, keys []string) {
		expect(len(must(m.GetOrLoadMany(ctx, keys, batchLoader(f)))) == len(keys), errMissed)
	})
	return append(removals(kind), []call{
		{kind + ".SetMany", stored, write(func(f *fixture, m writable, keys []string) {
			check(m.SetMany(ctx, valuesOf[record](f, keys)))
		}), otterSet[record]()},
		{kind + ".GetOrLoadMany, hit", stored, loadMany, otterLoadMany},
		{kind + ".GetOrLoadMany, miss", fresh, loadMany, otterLoadMany},
	}...)
}

func deleteKeys(_ *fixture, m writable, keys []string)     { check(m.Delete(ctx, keys...)) }
func invalidateKeys(_ *fixture, m writable, keys []string) { check(m.Invalidate(ctx, keys...)) }
func clearAll(_ *fixture, m writable, _ []string)          { check(m.Clear(ctx)) }
func invalidateAll(_ *fixture, m writable, _ []string)     { check(m.InvalidateAll(ctx)) }

func loadEach(f *fixture, m writable, keys []string) {
	load := loader[record](f)
	for _, key := range keys {
		must(m.GetOrLoad(ctx, key, load))
	}
}
