package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

// inMinutes gives an entry with the value v a TTL of v minutes. It panics if v is 13.
var inMinutes = imdgo.TTLFunc(func(_ string, v int) time.Duration {
	if v == 13 {
		panic("unlucky")
	}
	return time.Duration(v) * time.Minute
})

// minutesLeft describes the remaining TTLs of keys.
func minutesLeft[V any](m mapOf[V], keys ...string) string {
	var all []string
	for _, key := range keys {
		switch e, err := m.GetEntry(ctx, key, imdgo.Linearizable); {
		case errors.Is(err, imdgo.ErrNotFound):
			all = append(all, "missing")
		case e.ExpiresAt.IsZero():
			all = append(all, "forever")
		default:
			all = append(all, fmt.Sprint(time.Until(e.ExpiresAt).Round(time.Minute).Minutes()))
		}
	}
	return strings.Join(all, " ")
}

func updatesTo(v int) func(int, bool) (int, error) {
	return func(int, bool) (int, error) { return v, nil }
}

func TestTTLFunc(t *testing.T) {
	t.Parallel()
	checkSpecs(t, []spec{
		{"a write without a TTL gets its value's TTL", func(t *testing.T, s *fixture) {
			m := openOn[int](t, s, "n1", inMinutes)
			ok(t, m.Set(ctx, "a", 1))
			ok(t, m.SetMany(ctx, map[string]int{"b": 2, "c": 3}))
			_, _, absentErr := m.SetIfAbsent(ctx, "d", 4)
			_, _, versionErr := m.SetIfVersion(ctx, "e", 0, 5)
			wantLoad(t, m, "f", loadsValue(6, nil), 6)
			keys := []string{"g", "h"}
			_, loadErr := m.GetOrLoadMany(ctx, keys, func(context.Context, []string) (map[string]int, error) {
				return map[string]int{"g": 7, "h": 90}, nil
			})
			ok(t, errors.Join(absentErr, versionErr, loadErr))
			wantResults(t, minutesLeft(m, "a", "b", "c", "d", "e", "f", "g", "h"), "1 2 3 4 5 6 7 90")
		}},
		{"the TTL of a write takes precedence", func(t *testing.T, s *fixture) {
			m := openOn[int](t, s, "n1", inMinutes, imdgo.TTL(time.Minute))
			ok(t, m.Set(ctx, "a", 13, imdgo.TTL(time.Hour)))
			_, err := m.GetOrLoad(ctx, "b", loadsValue(13, nil), imdgo.TTL(0))
			wantResults(t, result(err), "<nil>", minutesLeft(m, "a", "b"), "60 forever")
		}},
		{"the map's TTL is the upper bound, even if another node lowers it", func(t *testing.T, s *fixture) {
			m := openOn[int](t, s, "n1", inMinutes, imdgo.TTL(10*time.Minute))
			ok(t, m.SetMany(ctx, map[string]int{"a": 5, "b": 50}))
			settle()
			ok(t, openOn[any](t, s, "n2").Set(ctx, "c", 1))
			openOn[any](t, s, "n2", imdgo.TTL(2*time.Minute))
			time.Sleep(2 * time.Second)
			ok(t, m.Set(ctx, "d", 5))
			wantResults(t, minutesLeft(m, "a", "b", "c", "d"), "5 10 10 2")
		}},
		{"Update sets the expiry, and Increment keeps it", func(t *testing.T, s *fixture) {
			m := openOn[int](t, s, "n1", inMinutes)
			for _, n := range []int{2, 5} {
				_, updateErr := m.Update(ctx, "a", updatesTo(n))
				_, incrementErr := m.Increment(ctx, "b", n)
				ok(t, errors.Join(updateErr, incrementErr))
			}
			wantResults(t, minutesLeft(m, "a", "b"), "5 2")
		}},
		{"a result of zero or less is not cached", func(t *testing.T, s *fixture) {
			m := openOn[int](t, s, "n1", inMinutes)
			ok(t, m.SetMany(ctx, map[string]int{"a": 1, "b": 1, "c": 1}))
			ok(t, m.Set(ctx, "a", 0))
			ok(t, m.SetMany(ctx, map[string]int{"b": -1, "d": 2}))
			wantLoad(t, m, "e", loadsValue(-1, nil), -1)
			e, err := m.GetEntry(ctx, "c")
			ok(t, err)
			_, _, absentErr := m.SetIfAbsent(ctx, "f", 0)
			_, _, versionErr := m.SetIfVersion(ctx, "c", e.Version, 0)
			_, updateErr := m.Update(ctx, "c", updatesTo(0))
			_, incrementErr := m.Increment(ctx, "f", -1)
			for _, err := range []error{absentErr, versionErr, updateErr, incrementErr} {
				wantErr(t, err, imdgo.ErrInvalid)
			}
			wantResults(t, minutesLeft(m, "a", "b", "c", "d", "e", "f"), "missing missing 1 2 missing missing")
		}},
		{"a panic propagates to the caller", func(t *testing.T, s *fixture) {
			m := openOn[int](t, s, "n1", inMinutes)
			for i, call := range []func(){
				func() { _ = m.Set(ctx, "k", 13) },
				func() { _ = m.SetMany(ctx, map[string]int{"k": 13}) },
				func() { _, _ = m.Update(ctx, "k", updatesTo(13)) },
				func() { _, _ = m.Increment(ctx, "k", 13) },
				func() { _, _ = m.GetOrLoad(ctx, "k", loadsValue(13, nil)) },
			} {
				func() {
					defer func() {
						if p := recover(); !strings.Contains(fmt.Sprint(p), "unlucky") {
							t.Errorf("call %d: recovered %v", i, p)
						}
					}()
					call()
				}()
			}
			ok(t, m.Set(ctx, "k", 1))
		}},
		{"invalid options are rejected", func(t *testing.T, s *fixture) {
			c := s.Node("n1").Cache
			for _, opts := range [][]imdgo.MapOption{
				{imdgo.TTLFunc[string, int](nil)},
				{imdgo.TTLFunc(func(int, int) time.Duration { return 1 })},
				{imdgo.TTLFunc(func(string, int64) time.Duration { return 1 })},
				{inMinutes, imdgo.MaxIdle(time.Hour)},
			} {
				_, err := imdgo.OpenMap[string, int](c, s.name, opts...)
				if s.partitioned {
					_, err = imdgo.OpenPartitionedMap[string, int](c, s.name, opts...)
				}
				wantErr(t, err, imdgo.ErrInvalid)
			}
		}},
		{"a missing row is remembered briefly, even if the store is slow", func(t *testing.T, s *fixture) {
			n := s.Followers()[0]
			m := openOn[*string](t, s, n.Name, imdgo.TTL(time.Hour),
				imdgo.TTLFunc(func(string, *string) time.Duration { return time.Minute }))
			ok(t, m.Delete(ctx, "other"))
			s.Delay(s.Leader().Name, n.Name, 60*time.Millisecond)
			wantLoad(t, m, "k", loadsValue[*string](nil, nil), nil)
			time.Sleep(2 * time.Second)
			wantResults(t, minutesLeft(m, "k"), "1")
		}},
	}, imdgo.WithDefaultTTL(30*time.Minute))
}

func TestRefreshDependsOnEntryAge(t *testing.T) {
	t.Parallel()
	// dueAfter checks that a read of "k" starts no refresh after notYet, but starts one after due. Both
	// durations count from now.
	dueAfter := func(t *testing.T, m mapOf[int], notYet, due time.Duration) {
		t.Helper()
		var db countingSource
		for i, d := range []time.Duration{notYet, due - notYet} {
			time.Sleep(d)
			if v, err := m.GetOrLoad(ctx, "k", db.load); v != 50 || err != nil {
				t.Errorf("got %d, %v, want the cached value", v, err)
			}
			settle()
			db.wantQueries(t, i)
		}
	}
	const after, margin = 2 * time.Second, 20 * time.Millisecond
	opts := []imdgo.MapOption{imdgo.TTL(time.Hour), imdgo.RefreshAfter(after)}
	writtenWith := func(ttl time.Duration, notYet, due time.Duration) func(*testing.T, *fixture) {
		return func(t *testing.T, s *fixture) {
			m := openOnAll(t, s, opts...)
			for i := range m { // one node holds no replica of a partition
				ok(t, m[0].Set(ctx, "k", 50, imdgo.TTL(ttl)))
				dueAfter(t, m[i], notYet-margin, due+margin)
				wantResults(t, minutesLeft(m[i], "k"), "60")
				time.Sleep(time.Second) // until the key may be refreshed again
			}
		}
	}
	checkSpecs(t, []spec{
		{"a shorter TTL does not make an entry old", writtenWith(time.Minute, after*9/10, after)},
		{"an entry without an expiry becomes due", writtenWith(0, after*9/10, after)},
		{"an entry is due after nine tenths of its TTL",
			writtenWith(time.Second, 900*time.Millisecond, 900*time.Millisecond)},
		{"Expire keeps the age", func(t *testing.T, s *fixture) {
			m := openOnAll(t, s, opts...)[0]
			ok(t, m.Set(ctx, "k", 50))
			time.Sleep(after / 2)
			found, err := m.Expire(ctx, "k", time.Minute)
			wantApplied(t, "Expire", found, err, true)
			dueAfter(t, m, after*4/10-margin, after/2+margin)
		}},
		{"a write that keeps the expiry keeps the age", func(t *testing.T, s *fixture) {
			m := openOnAll(t, s, opts...)[0]
			ok(t, m.Set(ctx, "k", 1))
			time.Sleep(after / 2)
			_, updateErr := m.Update(ctx, "k", updatesTo(49))
			_, incrementErr := m.Increment(ctx, "k", 1)
			ok(t, errors.Join(updateErr, incrementErr))
			dueAfter(t, m, 0, after/2+margin)
		}},
		{"TTLFunc replaces TTL, and applies to refreshed values", func(t *testing.T, s *fixture) {
			m := openOnAll(t, s, inMinutes, imdgo.RefreshAfter(after))[0]
			ok(t, m.Set(ctx, "k", 50))
			dueAfter(t, m, 0, after+margin)
			wantResults(t, minutesLeft(m, "k"), "1")
		}},
	})
}

func TestRefreshRemovesWhatTheSourceNoLongerHas(t *testing.T) {
	t.Parallel()
	type load = func(context.Context, string) (string, error)
	refreshed := func(refresh func(m mapOf[string]), want string, opts ...imdgo.MapOption) func(*testing.T, *fixture) {
		return func(t *testing.T, s *fixture) {
			m := openOn[string](t, s, "n1", append(opts, imdgo.RefreshAfter(time.Second),
				imdgo.TTLFunc(func(_, v string) time.Duration { return time.Duration(len(v)) * time.Minute }))...)
			ok(t, m.Set(ctx, "k", "old"))
			time.Sleep(1100 * time.Millisecond)
			refresh(m)
			time.Sleep(100 * time.Millisecond)
			wantResults(t, minutesLeft(m, "k"), want)
		}
	}
	with := func(f load) func(mapOf[string]) {
		return func(m mapOf[string]) { _, _ = m.GetOrLoad(ctx, "k", f) }
	}
	checkSpecs(t, []spec{
		{"ErrNotFound removes", refreshed(with(loadsValue("", fmt.Errorf("row: %w", imdgo.ErrNotFound))), "missing")},
		{"an omitted key is removed", refreshed(func(m mapOf[string]) {
			_, _ = m.GetOrLoadMany(ctx, []string{"k"}, func(context.Context, []string) (map[string]string, error) {
				return nil, nil
			})
		}, "missing")},
		{"a value that is not cacheable removes", refreshed(with(loadsValue("", nil)), "missing")},
		{"a value above the maximum size removes",
			refreshed(with(loadsValue(strings.Repeat("v", 200_000), nil)), "missing")},
		{"a value above MaxBytes removes", refreshed(with(loadsValue(strings.Repeat("v", 90_000), nil)), "missing",
			imdgo.MaxBytes(80_000))},
		{"a value above MaxBytes does not affect the others of its batch", func(t *testing.T, s *fixture) {
			m := openOn[string](t, s, "n1", imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Second),
				imdgo.MaxBytes(80_000))
			fresh, keys := map[string]string{"large": strings.Repeat("v", 90_000)}, []string{"large"}
			for i := range 40 { // so that some share a partition with the large one
				keys = append(keys, fmt.Sprint("revoked", i), fmt.Sprint("valid", i))
				fresh[fmt.Sprint("valid", i)] = "new"
			}
			for _, key := range keys {
				ok(t, m.Set(ctx, key, "old"))
			}
			time.Sleep(1100 * time.Millisecond)
			_, err := m.GetOrLoadMany(ctx, keys, func(context.Context, []string) (map[string]string, error) {
				return fresh, nil
			})
			ok(t, err)
			time.Sleep(500 * time.Millisecond)
			for _, key := range keys {
				e, _ := m.GetEntry(ctx, key, imdgo.Linearizable)
				if valid := strings.HasPrefix(key, "valid"); valid && e.Value != "new" || !valid && e.Value != "" {
					t.Errorf("%s has the value %q", key, e.Value)
				}
			}
		}},
		{"a newer value stays", refreshed(func(m mapOf[string]) {
			_, _ = m.GetOrLoad(ctx, "k", func(context.Context, string) (string, error) {
				return "", errors.Join(m.Set(ctx, "k", "newer"), imdgo.ErrNotFound)
			})
		}, "5")},
		{"any other error keeps the entry", refreshed(with(loadsValue("", errors.New("source is down"))), "3")},
	}, imdgo.WithMaxValueSize(100_000))
}
