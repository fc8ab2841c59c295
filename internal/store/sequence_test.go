package store

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// sequence behaves like a list.
func TestSequenceMatchesList(t *testing.T) {
	testtier.Standard(t)
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		var s sequence
		var list []*Entry
		for range 6000 {
			grow := random.IntN(10) < 6
			if len(list) == 0 || grow {
				e := new(Entry)
				s.add(e)
				list = append(list, e)
				continue
			}
			for range min(len(list), 1+random.IntN(8)) {
				i := random.IntN(len(list))
				s.remove(list[i])
				list = slices.Delete(list, i, i+1)
			}
		}
		var got, some []*Entry
		for number, more := uint64(0), true; more; {
			some, number, more = s.after(number, some[:0])
			got = append(got, some...)
		}
		if !slices.Equal(got, list) {
			t.Fatalf("seed %d: %d entries, want %d", seed, len(got), len(list))
		}
		elements := 0
		for _, g := range s.segments {
			elements += len(g.entries)
		}
		if limit := 8*len(list) + 2*segmentSize; elements > limit {
			t.Errorf("seed %d: sequence holds %d elements for %d entries, want at most %d",
				seed, elements, len(list), limit)
		}
	}
}
