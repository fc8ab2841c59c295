package integration

import (
	"context"
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/inelpandzic/imdgo"
)

// A query can be its own key, and grow long.
var longKey = strings.Repeat("q", 64<<10+1)

// lengths is a load function of GetOrLoadMany that returns the length of each key, and records its batches' sizes.
type lengths struct{ batches []int }

func (l *lengths) load(_ context.Context, keys []string) (map[string]int, error) {
	l.batches = append(l.batches, len(keys))
	return lengthsOf(keys), nil
}

func lengthsOf(keys []string) map[string]int {
	values := make(map[string]int)
	for _, key := range keys {
		values[key] = len(key)
	}
	return values
}

func TestLongKeyIsLoadedButNotCached(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, _ *fixture, m [3]mapOf[int]) {
		wantResults(t,
			result(m[0].GetOrLoad(ctx, longKey, loadValue(1))), "1 <nil>",
			result(m[0].GetOrLoad(ctx, longKey, loadValue(2))), "2 <nil>")

		var source lengths
		keys := []string{"a", longKey, "bb"}
		for range 2 {
			values, err := m[0].GetOrLoadMany(ctx, keys, source.load)
			ok(t, err)
			wantResults(t, result(maps.Equal(values, lengthsOf(keys))), "true")
		}
		wantResults(t, result(source.batches), "[2 1 1]") // the short keys are cached
	})
}

func TestLoadOfALongKeyUsesTheCacheForNestedCalls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := open[string, int](t, newSingleNode(t), "m")
		ok(t, m.Set(ctx, "inner", 1))
		nested := func(ctx context.Context, _ string) (int, error) { return m.GetOrLoad(ctx, "inner", loadValue(2)) }
		wantResults(t, result(m.GetOrLoad(ctx, longKey, nested)), "1 <nil>")

		var cycle func(context.Context, string) (int, error)
		cycle = func(ctx context.Context, key string) (int, error) { return m.GetOrLoad(ctx, key, cycle) }
		_, err := cycle(ctx, longKey)
		wantErr(t, err, imdgo.ErrInvalid)
	})
}

func TestGetOrLoadManySplitsALargeCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := open[string, int](t, newSingleNode(t, imdgo.WithMemoryBytes(64<<20)), "m")
		var source lengths
		keys := manyKeys("", 26_000)
		values, err := m.GetOrLoadMany(ctx, keys, source.load)
		ok(t, err)
		wantResults(t, result(maps.Equal(values, lengthsOf(keys))), "true", result(source.batches), "[25000 1000]")
	})
}
