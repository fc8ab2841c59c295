package loader_test

import (
	"context"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func TestManyOversizedValuesLeaveTheSmallOnesCached(t *testing.T) {
	testtier.Long(t)
	run(t, 1, func(f *fixture) {
		const numLarge, numSmall = 40, 100
		m, err := imdgo.OpenMap[int, []int](f.nodes[0].Cache, "lists")
		f.must(err)
		large := slices.Repeat([]int{math.MaxInt}, 1<<18)
		rows := make(map[int][]int)
		var keys []int
		for key := range numLarge + numSmall {
			keys = append(keys, key)
			rows[key] = large
			if key >= numLarge {
				rows[key] = []int{key}
			}
		}
		var loaded []int
		load := func(_ context.Context, missing []int) (map[int][]int, error) {
			loaded = append(loaded, len(missing))
			return rows, nil
		}
		for range 2 {
			got, err := m.GetOrLoadMany(bg, keys, load)
			f.must(err)
			f.equal("values", len(got), len(keys))
			f.equal("length of the last large value", len(got[numLarge-1]), len(large))
			time.Sleep(settle)
		}
		f.equal("keys per load", loaded, []int{numLarge + numSmall, numLarge})
		f.equal("warnings about the capacity", f.log.count("more than the map can hold"), 0)
		f.equal("warnings about the batch", f.log.count("many values that are too large"), 1)
	})
}
