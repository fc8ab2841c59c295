package integration

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

// reader abstracts the reads whose signatures differ between the two kinds of map.
type reader interface {
	Get(key string) (string, bool)
	GetMany(keys ...string) map[string]string
	TTL(key string) (time.Duration, bool)
	Len() int
	All() iter.Seq2[string, string]
}

func readerOf(t *testing.T, m mapOf[string]) reader {
	if p, isPartitioned := m.(*imdgo.PartitionedMap[string, string]); isPartitioned {
		return partitionedReader{t, p}
	}
	return m.(reader)
}

type partitionedReader struct {
	t *testing.T
	m *imdgo.PartitionedMap[string, string]
}

func (r partitionedReader) found(err error) bool {
	if !errors.Is(err, imdgo.ErrNotFound) {
		ok(r.t, err)
	}
	return err == nil
}

func (r partitionedReader) Get(key string) (string, bool) {
	v, err := r.m.Get(ctx, key)
	return v, r.found(err)
}

func (r partitionedReader) TTL(key string) (time.Duration, bool) {
	left, err := r.m.TTL(ctx, key)
	return left, r.found(err)
}

func (r partitionedReader) GetMany(keys ...string) map[string]string {
	values, err := r.m.GetMany(ctx, keys...)
	ok(r.t, err)
	return values
}

func (r partitionedReader) Len() int {
	n, err := r.m.Len(ctx)
	ok(r.t, err)
	return n
}

func (r partitionedReader) All() iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for item, err := range r.m.All(ctx) {
			ok(r.t, err)
			if !yield(item.Key, item.Value) {
				return
			}
		}
	}
}

var readSpecs = []spec{
	{"all reads find an entry on every node until it expires", func(t *testing.T, s *fixture) {
		m := openOn[string](t, s, "n1")
		ok(t, m.SetMany(ctx, map[string]string{"a": "1", "empty": ""}))
		ok(t, m.Set(ctx, "short", "2", imdgo.TTL(3*time.Second)))
		for _, want := range []map[string]string{{"a": "1", "empty": "", "short": "2"}, {"a": "1", "empty": ""}} {
			time.Sleep(2500 * time.Millisecond)
			for _, node := range []string{"n1", "n2", "n3"} { // with and without a replica
				r := readerOf(t, openOn[string](t, s, node))
				short, exists := want["short"]
				left, found := r.TTL("short")
				wantResults(t,
					result(r.Get("empty")), result("", true),
					result(r.Get("short")), result(short, exists),
					result(r.GetMany("a", "empty", "short", "missing")), result(want),
					result(r.TTL("a")), "0s true",
					result(left > 0 && left < time.Second, found), result(exists, exists),
					result(r.Len()), result(len(want)),
					result(maps.Collect(r.All())), result(want))
			}
		}
	}},
	{"All yields more entries than fit in one message", func(t *testing.T, s *fixture) {
		m, want := openOn[string](t, s, "n1"), make(map[string]string)
		for i := range 3000 {
			want[fmt.Sprint(i)] = strings.Repeat("v", 1000)
			if i < 40 {
				want[fmt.Sprintf("%0*d", 64<<10, i)] = "long key"
			}
		}
		ok(t, m.SetMany(ctx, want))
		if got := maps.Collect(readerOf(t, m).All()); !maps.Equal(got, want) {
			t.Errorf("All yielded %d of %d entries", len(got), len(want))
		}
	}},
	{"a break or panic in the loop body does not affect the cache", func(t *testing.T, s *fixture) {
		m := openOn[string](t, s, "n1")
		ok(t, m.SetMany(ctx, map[string]string{"a": "1", "b": "2"}))
		defer func() { wantResults(t, result(recover()), "mine", result(s.Node("n1").Cache.Readable()), "<nil>") }()
		for range readerOf(t, m).All() {
			break
		}
		for range readerOf(t, m).All() {
			panic("mine")
		}
	}},
	{"an isolated node knows that its entries may be stale", func(t *testing.T, s *fixture) {
		m := openOn[string](t, s, "n1")
		ok(t, m.Set(ctx, "k", "v"))
		s.Isolate("n1")
		time.Sleep(5 * time.Second)
		s.name += ", even in a map that it has never used"
		for _, m := range []mapOf[string]{m, openOn[string](t, s, "n1")} {
			_, err := m.GetEntry(ctx, "k", imdgo.MaxStaleness(time.Second))
			wantErr(t, err, imdgo.ErrStale)
		}
	}},
}
