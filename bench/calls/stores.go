package main

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/contrib/cachestore"
	"github.com/inelpandzic/imdgo/contrib/sessionstore"
)

func storeRows() []row {
	decimal := small.sized("integer", 16, 1000, func(*rand.Rand) any { return []byte("1") })
	return group("stores", oneAndThree,
		with(slices.Concat(cacheStoreCalls, cacheStoreRemovals, sessionCalls), fewBytes, manyBytes),
		with(cacheStoreRemovals, fewBytes.batched("1,000 keys", 1000)),
		with(cacheStoreIncrement, decimal),
	)
}

// storeContents opens the map of a store once more, because a store cannot write in batches.
func storeContents(f *fixture, opts ...imdgo.MapOption) contents {
	opts = append(opts, imdgo.SchemaVersion(1))
	return mapContents(f, must(imdgo.OpenMap[string, []byte](f.cache(), f.mapName, opts...)))
}

func openCacheStore(f *fixture) (*cachestore.Store, contents) {
	s := must(cachestore.New(f.cache(), f.newMapName()))
	return s, storeContents(f)
}

func openSessions(f *fixture) (*sessionstore.Store, contents) {
	s := must(sessionstore.New(f.cache(), f.newMapName()))
	return s, storeContents(f, imdgo.Authoritative())
}

func storeLoad(f *fixture, s *cachestore.Store, keys []string) {
	load := loader[[]byte](f)
	for _, key := range keys {
		must(s.GetOrLoad(ctx, key, ttl, load))
	}
}

var cacheStoreCalls = []call{
	{"cachestore.Get, hit", stored, on(openCacheStore, func(_ *fixture, s *cachestore.Store, keys []string) {
		for _, key := range keys {
			sink.bytes = must(s.Get(ctx, key))
		}
	}), otterHitCopy},
	{"cachestore.Get, miss", absent, on(openCacheStore, func(_ *fixture, s *cachestore.Store, keys []string) {
		for _, key := range keys {
			notFound(s.Get(ctx, key))
		}
	}), otterMiss[[]byte]()},
	{"cachestore.GetEntry", stored, on(openCacheStore, func(_ *fixture, s *cachestore.Store, keys []string) {
		for _, key := range keys {
			sink.bytes = must(s.GetEntry(ctx, key)).Value
		}
	}), otterHitCopy},
	{"cachestore.GetOrLoad, hit", stored, on(openCacheStore, storeLoad), otterLoadCopy},
	{"cachestore.GetOrLoad, miss", fresh, on(openCacheStore, storeLoad), otterLoadCopy},
	{"cachestore.Set", stored, each(openCacheStore, func(f *fixture, s *cachestore.Store, keys []string) {
		check(s.Set(ctx, keys[0], f.value.([]byte), ttl))
	}), otterSetCopy},
	{"cachestore.SetIfAbsent", fresh, each(openCacheStore, func(f *fixture, s *cachestore.Store, keys []string) {
		expect(must(s.SetIfAbsent(ctx, keys[0], f.value.([]byte), ttl)), errMissed)
	}), otterSetCopy},
	{"cachestore.GetAndDelete", consumed, each(openCacheStore, func(_ *fixture, s *cachestore.Store, keys []string) {
		must(s.GetAndDelete(ctx, keys[0]))
	}), otterInvalidate[[]byte]()},
	{"cachestore.Clear", emptied, each(openCacheStore, func(_ *fixture, s *cachestore.Store, _ []string) {
		check(s.Clear(ctx))
	}), otterClear[[]byte]()},
}

var cacheStoreRemovals = []call{
	{"cachestore.Delete", consumed, each(openCacheStore, func(_ *fixture, s *cachestore.Store, keys []string) {
		check(s.Delete(ctx, keys...))
	}), otterInvalidate[[]byte]()},
	{"cachestore.Invalidate", consumed, each(openCacheStore, func(_ *fixture, s *cachestore.Store, keys []string) {
		check(s.Invalidate(ctx, keys...))
	}), otterInvalidate[[]byte]()},
}

var cacheStoreIncrement = []call{
	{"cachestore.Increment", stored, each(openCacheStore, func(_ *fixture, s *cachestore.Store, keys []string) {
		must(s.Increment(ctx, keys[0], 1, ttl))
	}), otterUpdate[[]byte]()},
}

// Find, Commit and Delete only call their variants with a context, so one row times both.
var sessionCalls = []call{
	{"sessionstore.Find + sessionstore.FindCtx, hit", stored,
		on(openSessions, func(_ *fixture, s *sessionstore.Store, keys []string) {
			for _, key := range keys {
				done(s.Find(key))
			}
		}), otterHitCopy},
	{"sessionstore.Find + sessionstore.FindCtx, miss", absent,
		on(openSessions, func(_ *fixture, s *sessionstore.Store, keys []string) {
			for _, key := range keys {
				_, found, err := s.Find(key)
				check(err)
				expect(!found, errFound)
			}
		}), otterMiss[[]byte]()},
	{"sessionstore.Commit + sessionstore.CommitCtx", stored,
		each(openSessions, func(f *fixture, s *sessionstore.Store, keys []string) {
			check(s.Commit(keys[0], f.value.([]byte), time.Now().Add(ttl)))
		}), otterSetCopy},
	{"sessionstore.Delete + sessionstore.DeleteCtx", consumed,
		each(openSessions, func(_ *fixture, s *sessionstore.Store, keys []string) {
			check(s.Delete(keys[0]))
		}), otterInvalidate[[]byte]()},
	{"sessionstore.AllCtx", stored, each(openSessions, func(f *fixture, s *sessionstore.Store, _ []string) {
		expect(len(must(s.AllCtx(ctx))) == f.entries, errMissed)
	}), otterAllCopy},
}
