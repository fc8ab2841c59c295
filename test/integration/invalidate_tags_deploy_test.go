package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// withTags returns a TagsFunc that gives every entry the same tags.
func withTags[V any](tags ...string) imdgo.MapOption {
	return imdgo.TagsFunc(func(string, V) []string { return tags })
}

func addOne(v int, _ bool) (int, error) { return v + 1, nil }

// wantAbsent checks that GetEntry neither finds key nor reveals its version.
func wantAbsent[V any](t *testing.T, m mapOf[V], key string, consistency imdgo.ReadOption) {
	t.Helper()
	if e, err := m.GetEntry(ctx, key, consistency); !errors.Is(err, imdgo.ErrNotFound) || e.Version != 0 {
		t.Errorf("got version %d and error %v, want ErrNotFound", e.Version, err)
	}
}

// wantHiddenByTagsFunc writes v without TagsFunc, and checks that only the maps without one read it.
func wantHiddenByTagsFunc[V any](t *testing.T, s *fixture, v V, opts ...imdgo.MapOption) {
	t.Helper()
	ok(t, openOn[V](t, s, "n1", opts...).Set(ctx, "k", v))
	for _, node := range threeNodes {
		// The first map puts its decoded value into the node's read table.
		wantResults(t, result(visible(t, openOn[V](t, s, node, opts...)) >= 4), "true")
		tagged := openOn[V](t, s, node, append(opts, withTags[V]("tea"))...)
		wantResults(t, result(visible(t, tagged)), "0")
		for _, consistency := range []imdgo.ReadOption{imdgo.Eventual, imdgo.Linearizable} {
			wantAbsent(t, tagged, "k", consistency)
		}
	}
}

func TestMapsWithAndWithoutTagsFunc(t *testing.T) {
	t.Parallel()
	tea := withTags[int]("tea")
	checkSpecs(t, []spec{
		{"no read finds an unmarked entry", func(t *testing.T, s *fixture) {
			wantHiddenByTagsFunc(t, s, productV1{9})
			wantHiddenByTagsFunc(t, s, productV1{9}, imdgo.SchemaVersion(1))
			wantHiddenByTagsFunc(t, s, "raw")
			wantHiddenByTagsFunc[any](t, s, 9.5)
		}},
		{"nor does a node without a replica", func(t *testing.T, s *fixture) {
			s.Start("n4")
			s.WaitReady()
			keys := manyKeys("", 40)
			ok(t, openOn[int](t, s, "n1").SetMany(ctx, valuesFor(keys, 1)))
			tagged := openOn[int](t, s, "n4", tea)
			for _, key := range keys {
				wantAbsent(t, tagged, key, imdgo.Linearizable)
			}
			ok(t, s.Node("n4").Cache.Leave(ctx))
			s.Stop("n4")
			s.WaitReady()
		}},
		{"every write marks its entry, even without a tag", func(t *testing.T, s *fixture) {
			tagged := openOn[int](t, s, "n1", withTags[int]())
			for name, write := range map[string]func() error{
				"Set":          func() error { return tagged.Set(ctx, "k", 1) },
				"SetMany":      func() error { return tagged.SetMany(ctx, map[string]int{"k": 1}) },
				"SetIfAbsent":  func() error { _, _, err := tagged.SetIfAbsent(ctx, "k", 1); return err },
				"SetIfVersion": func() error { _, _, err := tagged.SetIfVersion(ctx, "k", 0, 1); return err },
				"Update":       func() error { _, err := tagged.Update(ctx, "k", addOne); return err },
				"Increment":    func() error { _, err := tagged.Increment(ctx, "k", 1); return err },
				"GetOrLoad":    func() error { _, err := tagged.GetOrLoad(ctx, "k", loadValue(1)); return err },
			} {
				ok(t, tagged.Delete(ctx, "k"))
				ok(t, write())
				wantResults(t, result(name, visible(t, openOn[int](t, s, "n2")) >= 4), result(name, true),
					result(name, visible(t, openOn[int](t, s, "n2", tea)) >= 4), result(name, true))
			}
		}},
		{"a write replaces an unmarked entry as if it were missing", func(t *testing.T, s *fixture) {
			plain, tagged := openOn[int](t, s, "n1"), openOn[int](t, s, "n2", tea)
			for name, write := range map[string]func() error{
				"SetIfAbsent":  func() error { _, _, err := tagged.SetIfAbsent(ctx, "k", 1); return err },
				"SetIfVersion": func() error { _, _, err := tagged.SetIfVersion(ctx, "k", 0, 1); return err },
				"Update":       func() error { _, err := tagged.Update(ctx, "k", addOne); return err },
				"Increment":    func() error { _, err := tagged.Increment(ctx, "k", 1); return err },
			} {
				ok(t, plain.Set(ctx, "k", 7, imdgo.TTL(time.Minute)))
				ok(t, write())
				e, err := tagged.GetEntry(ctx, "k", imdgo.Linearizable)
				wantResults(t, result(name, e.Value, e.ExpiresAt.IsZero(), err), result(name, 1, true, nil))
			}
		}},
		{"a change of the TTL does not mark, and Update deletes an unmarked entry", func(t *testing.T, s *fixture) {
			plain, tagged := openOn[int](t, s, "n1"), openOn[int](t, s, "n2", tea)
			ok(t, plain.Set(ctx, "k", 1))
			found, err := tagged.Expire(ctx, "k", time.Hour)
			wantApplied(t, "Expire", found, err, true)
			wantResults(t, result(visible(t, tagged)), "0")
			_, err = tagged.Update(ctx, "k", func(int, bool) (int, error) { return 0, imdgo.DeleteEntry })
			ok(t, err)
			wantResults(t, readLatest(plain, "k"), "nothing")
		}},
		{"without TagsFunc, a change of an entry keeps its mark and its tags", func(t *testing.T, s *fixture) {
			plain, tagged := openOn[int](t, s, "n1"), openOn[int](t, s, "n2", tea)
			idle := openOn[int](t, s, "n3", imdgo.MaxIdle(time.Hour))
			ok(t, tagged.Set(ctx, "k", 1, imdgo.TTL(time.Minute)))
			wantResults(t, readLatest(idle, "k"), "1") // renews the entry
			settle()
			_, updateErr := plain.Update(ctx, "k", addOne)
			_, incrementErr := plain.Increment(ctx, "k", 1)
			_, expireErr := plain.Expire(ctx, "k", time.Hour)
			_, persistErr := rawMap(t, s.Node("n1").Cache, s.name).Persist(ctx, "k")
			ok(t, errors.Join(updateErr, incrementErr, expireErr, persistErr))
			wantResults(t, readLatest(tagged, "k"), "3")
			invalidateTags(t, s.Node("n3"), "tea")
			wantResults(t, readLatest(plain, "k"), "nothing")
		}},
		{"without TagsFunc, a new value is unmarked", func(t *testing.T, s *fixture) {
			plain := openOn[int](t, s, "n1", imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Second))
			tagged := openOn[int](t, s, "n2", tea)
			for name, write := range map[string]func(){
				"Set": func() { ok(t, plain.Set(ctx, "k", 2)) },
				"Update of a missing entry": func() {
					ok(t, plain.Delete(ctx, "k"))
					_, err := plain.Update(ctx, "k", func(int, bool) (int, error) { return 2, nil })
					ok(t, err)
				},
				"refresh": func() {
					time.Sleep(2 * time.Second)
					wantLoad(t, plain, "k", loadValue(2), 1)
					time.Sleep(2 * queryTime)
				},
			} {
				ok(t, tagged.Set(ctx, "k", 1))
				wantResults(t, readLatest(tagged, "k"), "1")
				write()
				wantResults(t, readLatest(plain, "k"), "2", result(name, visible(t, tagged)), result(name, 0))
			}
		}},
		{"a load replaces an unmarked entry, and then both maps hit", func(t *testing.T, s *fixture) {
			var db countingSource
			plain := openOn[int](t, s, "n1")
			wantLoad(t, plain, "k", db.load, 1)
			for _, node := range threeNodes {
				settle()
				wantLoad(t, openOn[int](t, s, node, tea), "k", db.load, 2)
				settle()
				wantLoad(t, plain, "k", db.load, 2)
			}
			invalidateTags(t, s.Node("n1"), "tea")
			wantLoad(t, plain, "k", db.load, 3)
		}},
		{"a map with TagsFunc shares no load of a map without it", func(t *testing.T, s *fixture) {
			for _, node := range []string{"n1", "n2"} {
				go openOn[int](t, s, "n1").GetOrLoad(ctx, node, (&countingSource{latency: time.Second}).load)
				time.Sleep(500 * time.Millisecond)
				wantLoad(t, openOn[int](t, s, node, tea), node, loadValue(7), 7)
				time.Sleep(time.Second)
			}
		}},
		{"nor its values during an outage", func(t *testing.T, s *fixture) {
			plain, tagged := openOn[int](t, s, "n1"), openOn[int](t, s, "n1", tea)
			ok(t, errors.Join(plain.Set(ctx, "stored", 1), tagged.Delete(ctx, "other")))
			s.Isolate("n1")
			time.Sleep(5 * time.Second)
			wantLoad(t, plain, "local", loadValue(1), 1)
			for _, key := range []string{"stored", "local"} {
				wantLoad(t, tagged, key, loadValue(2), 2)
				wantLoad(t, tagged, key, loadValue(3), 2)
			}
			s.Heal()
			s.WaitReady()
		}},
	})
}

func TestUnmarkedEntriesAreReported(t *testing.T) {
	t.Parallel()
	forEachKind(t, "log and problem", func(t *testing.T, s *fixture) {
		s.start(t)
		ok(t, openOn[int](t, s, "n1").Set(ctx, "k", 1))
		readLatest(openOn[int](t, s, "n2", withTags[int]("tea")), "k")
		time.Sleep(3 * time.Second)
		problems := fmt.Sprintf("%+v", problemsNamed(s.Node("n3").Cache, "schema_mismatch"))
		wantResults(t, result(strings.Contains(problems, "written without TagsFunc")), "true",
			result(s.log.count(`written without TagsFunc"`)), "1", result(s.log.count("event=schema_mismatch")), "1")
	})
}

func TestWatchWithTagsFuncSeesOnlyMarkedEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cache := newSingleNode(t)
		plain, tagged := open[string, int](t, cache, "m"), open[string, int](t, cache, "m", withTags[int]())
		time.AfterFunc(time.Second, func() {
			ok(t, plain.Set(ctx, "k", 1))
			ok(t, tagged.Set(ctx, "k", 2))
			_, err := plain.Update(ctx, "k", addOne)
			ok(t, err)
			ok(t, plain.Set(ctx, "k", 4))
			ok(t, plain.Delete(ctx, "k"))
		})
		var got []string
		for batch, err := range tagged.Watch(ctxWithin(2 * time.Second)) {
			if err != nil {
				wantErr(t, err, context.DeadlineExceeded)
			}
			for _, change := range batch {
				got = append(got, fmt.Sprint(change.Kind, " ", change.Value))
			}
		}
		wantResults(t, result(got), "[EntrySet 2 EntrySet 3 EntryDeleted 3]")
	})
}

func TestMapsWithAndWithoutTagsFuncShareDecodedValues(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cache := newSingleNode(t)
		plain := open[string, *productV1](t, cache, "m")
		tagged := open[string, *productV1](t, cache, "m", withTags[*productV1]("tea"))
		for _, readers := range [][2]*imdgo.Map[string, *productV1]{{plain, tagged}, {tagged, plain}} {
			ok(t, tagged.Set(ctx, "k", &productV1{1}))
			first, _ := readers[0].Get("k")
			second, _ := readers[1].Get("k")
			if first == nil || first != second {
				t.Errorf("the maps returned %p and %p, want one value", first, second)
			}
		}
	})
}

func TestReleaseThatAddsTagsFuncCanInvalidateWhatItReads(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "rolling deployment", func(t *testing.T, s *fixture) {
		s.start(t)
		old := []imdgo.MapOption{imdgo.SchemaVersion(1), imdgo.MaxIdle(30 * time.Minute)}
		ok(t, openOn[int](t, s, "n1", old...).SetMany(ctx, map[string]int{"session": 1, "page": 1}))
		var m mapOf[int]
		for _, node := range threeNodes {
			s.Stop(node)
			s.Start(node)
			s.WaitReady()
			m = openOn[int](t, s, node, append(old, withTags[int]("ada"))...)
			ok(t, m.Set(ctx, node, 1))
			time.Sleep(10 * time.Second)
		}
		wantAbsent(t, m, "session", imdgo.Eventual)
		wantLoad(t, m, "page", loadValue(2), 2)
		wantResults(t, readLatest(m, "n1"), "1", readLatest(m, "page"), "2")
		invalidateTags(t, s.Node("n3"), "ada")
		wantLoad(t, m, "page", loadValue(3), 3)
		wantResults(t, readLatest(m, "n1"), "nothing")
	})
}

func TestMarksAndTagsSurviveFullRestart(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "data directories", func(t *testing.T, s *fixture) {
		s.start(t, imdgotest.WithDataDirs(t.TempDir()))
		tags := manyKeys("product/", 1024)
		ok(t, openOn[int](t, s, "n1").Set(ctx, "unmarked", 1))
		ok(t, openOn[int](t, s, "n1", withTags[int]()).Set(ctx, "no tags", 1))
		ok(t, openOn[int](t, s, "n1", withTags[int](tags...)).Set(ctx, "many tags", 1))
		for _, node := range threeNodes {
			s.Stop(node)
		}
		for _, node := range threeNodes {
			s.Start(node)
		}
		s.WaitReady()
		m := openOn[int](t, s, "n2", withTags[int]())
		wantAbsent(t, m, "unmarked", imdgo.Linearizable)
		wantResults(t, readLatest(m, "many tags"), "1")
		invalidateTags(t, s.Node("n3"), tags[1023])
		wantResults(t, readLatest(m, "no tags"), "1", readLatest(m, "many tags"), "nothing")
	})
}
