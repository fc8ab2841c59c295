package store

import (
	"fmt"
	"testing"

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
