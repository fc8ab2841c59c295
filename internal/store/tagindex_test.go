package store

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"weak"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// A count that wrapped around, or fell after it had saturated, would let entries survive an invalidation.
func TestFilterOfTagsMissesNoTag(t *testing.T) {
	tags := command.NewTags([]string{"tenant"})
	for _, n := range []int{3, 255, 256, 600} {
		var m Map
		m.Init(new(ExpiryQueue), nil)
		var entries []*Entry
		for i := range n {
			entries = append(entries, m.Insert(fmt.Sprint(i), NewValue(Header{Version: 1}, nil, tags), 0))
		}
		for i, e := range entries {
			if !m.MayHaveTag(tags.Hash(0)) {
				t.Fatalf("the filter misses a tag that %d of %d entries still carry", n-i, n)
			}
			m.Remove(e)
		}
		if got, want := m.MayHaveTag(tags.Hash(0)), n >= 255; got != want {
			t.Errorf("after the removal of all %d entries, MayHaveTag = %v, want %v", n, got, want)
		}
	}
}

// A tree that kept stale postings beyond the ends of its nodes would hold entries and keys that no budget counts.
func TestTagIndexFreesRemovedEntries(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var m Map
	m.Init(new(ExpiryQueue), nil)
	live := make([]*Entry, 1000)
	var removed []weak.Pointer[Entry]
	for i := range 4 * len(live) {
		if oldest := live[i%len(live)]; oldest != nil {
			m.Remove(oldest)
			removed = append(removed, weak.Make(oldest))
		}
		var names []string
		for j := range 10 {
			names = append(names, fmt.Sprint(j, "/", random.IntN(5)))
		}
		v := NewValue(Header{Version: uint64(i + 1)}, nil, command.NewTags(names))
		live[i%len(live)] = m.Insert(fmt.Sprint(i), v, 0)
	}
	runtime.GC()
	alive := 0
	for _, p := range removed {
		if p.Value() != nil {
			alive++
		}
	}
	if alive != 0 {
		t.Errorf("a map of %d entries keeps %d removed ones in memory", m.Len(), alive)
	}
	runtime.KeepAlive(&m)
}
