package integration

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// bitmap is encoded as its length, so it is far larger when it is decoded.
type bitmap struct {
	words    []uint64
	self     *bitmap
	location *time.Location
}

func (b bitmap) MarshalBinary() ([]byte, error) {
	return binary.BigEndian.AppendUint32(nil, uint32(len(b.words))), nil
}

func (b *bitmap) UnmarshalBinary(data []byte) error {
	*b = bitmap{make([]uint64, binary.BigEndian.Uint32(data)), b, time.Local}
	return nil
}

// checkHeapAfterReads fills a cache in steps, reads every entry after each step, and compares the heap with
// the budget. Decoded values first use the free memory and then yield it to the entries.
func checkHeapAfterReads(t *testing.T, value func(key int) any, read func(*imdgo.Cache) func(key int)) {
	const budget = 20 << 20 // a smaller budget reserves more than a tenth for the log
	cache := newSingleNode(t, imdgo.WithMemoryBytes(budget))
	m, get := open[int, any](t, cache, "values"), read(cache)
	before, keys := footprint.Heap(), 0
	var peakHeap, peakDecoded int64
	for cache.Stats().Evictions == 0 {
		for end := keys + max(keys/2, 200); keys < end && cache.Stats().Evictions == 0; {
			batch := make(map[int]any)
			for ; len(batch) < 200; keys++ {
				batch[keys] = value(keys)
			}
			ok(t, m.SetMany(ctx, batch))
		}
		peakHeap = max(peakHeap, footprint.Heap()-before)
		evictions := cache.Stats().Evictions
		for key := range keys {
			get(key)
		}
		stats := cache.Stats()
		if stats.Evictions != evictions {
			t.Errorf("reads evicted %d entries", stats.Evictions-evictions)
		}
		peakHeap, peakDecoded = max(peakHeap, footprint.Heap()-before), max(peakDecoded, stats.DecodedBytes)
	}
	t.Logf("heap up to %d %%, decoded up to %d %%", peakHeap*100/budget, peakDecoded*100/budget)
	if peakHeap > budget*11/10 {
		t.Errorf("heap grew by %d%% of the budget, want at most 110%%", peakHeap*100/budget)
	}
	if peakDecoded < budget/4 {
		t.Errorf("decoded values took at most %d bytes, want them to use the free memory", peakDecoded)
	}
	for range 16 { // a full cache admits only values that are read repeatedly
		get(keys - 1)
	}
	if allocs := testing.AllocsPerRun(10, func() { get(keys - 1) }); allocs > 1 { // one encodes the integer key
		t.Errorf("a repeated read allocates %v times, want it to return the cached value", allocs)
	}
}

func TestDecodedValuesStayWithinTheBudget(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	permissions, lines := map[string]bool{}, []any{}
	for i := range 20 {
		permissions[fmt.Sprint("permission", i)] = true
		lines = append(lines, map[string]any{"sku": fmt.Sprint("A-100", i), "quantity": 2, "price": 9.5})
	}
	order, text := map[string]any{"id": "o-4711", "lines": lines}, strings.Repeat("x", 2000)
	ids, bits := make([]int8, 200), bitmap{words: make([]uint64, 500)}
	untyped := func(c *imdgo.Cache) func(int) {
		m := open[int, any](t, c, "values")
		return func(key int) { m.Get(key) }
	}
	t.Run("document", func(t *testing.T) { checkHeapAfterReads(t, func(int) any { return order }, untyped) })
	t.Run("struct of strings", func(t *testing.T) {
		type address struct {
			Name, Street, City, Note string // share the stored bytes, and cost nothing
			Photo                    []byte
		}
		value := address{"Ada Lovelace", "12 St James's Square", "London", text[:300], make([]byte, 400)}
		checkHeapAfterReads(t, func(int) any { return value }, func(c *imdgo.Cache) func(int) {
			m := open[int, address](t, c, "values")
			return func(key int) { m.Get(key) }
		})
	})
	t.Run("varying shapes", func(t *testing.T) {
		checkHeapAfterReads(t, func(key int) any {
			if key%4 != 0 {
				return order
			}
			return text
		}, untyped)
	})
	t.Run("map of flags", func(t *testing.T) {
		checkHeapAfterReads(t, func(int) any { return permissions }, func(c *imdgo.Cache) func(int) {
			m := open[int, map[string]bool](t, c, "values")
			return func(key int) { m.Get(key) }
		})
	})
	t.Run("small integers", func(t *testing.T) {
		checkHeapAfterReads(t, func(int) any { return ids }, func(c *imdgo.Cache) func(int) {
			m := open[int, []int64](t, c, "values")
			return func(key int) { m.Get(key) }
		})
	})
	t.Run("marshaler", func(t *testing.T) {
		checkHeapAfterReads(t, func(int) any { return bits }, func(c *imdgo.Cache) func(int) {
			m := open[int, bitmap](t, c, "values")
			return func(key int) { m.Get(key) }
		})
	})
}

func TestAppendToSharedValueDoesNotAffectOtherCallers(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		type user struct{ Roles []int64 }
		s.start(t)
		for _, node := range s.Nodes() {
			m := openOn[user](t, s, node.Name)
			ok(t, m.Set(ctx, node.Name, user{[]int64{1, 2, 3, 4, 5}}))
			var appended [3][]int64
			for i := range appended {
				u, err := m.GetOrLoad(ctx, node.Name, func(context.Context, string) (user, error) {
					return user{}, errors.New("not cached")
				})
				ok(t, err)
				appended[i] = append(u.Roles, int64(i))
			}
			wantResults(t, fmt.Sprint(appended), "[[1 2 3 4 5 0] [1 2 3 4 5 1] [1 2 3 4 5 2]]")
		}
	})
}
