package invalidation_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

func TestAlternatingInvalidationsShareOneOperation(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.prices, "d")
		for range 100 {
			n.add(n.prices, "b")
			n.addTags(2)
			n.add(n.pages, "a")
			n.addTags(1)
			n.add(n.prices, "a")
		}
		n.wantPending(6, 0)
		n.expect(metadata, "prices/d").apply()
		n.expect(metadata, "prices/b prices/a pages/a #1 #2").apply()
		n.wantPending(0, 0)
	})
}

func TestRepeatInAnotherOperationKeepsBothPlaces(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.maxOperation.Store(40) // holds one key
		n.addTags(1)
		n.add(n.pages, "a")
		n.add(n.prices, "a")
		n.add(n.pages, "a")
		n.add(n.prices, "a")
		for _, want := range []string{"#1", "pages/a", "prices/a", "pages/a", "prices/a"} {
			n.expect(metadata, want).apply()
		}
		n.wantPending(0, 0)
	})
}

func TestLargeCallIsSentInOrderInSeveralOperations(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		var keys, sent []string
		for i := range 30_000 {
			keys = append(keys, fmt.Sprint("a", i))
		}
		n.add(n.prices, keys...)
		operations := 0
		for ; n.prices.Set.IsActive(); operations++ {
			op := n.next(metadata)
			if len(op.removals) != 1 || len(op.removals[0].Keys) >= command.MaxElements {
				t.Fatal("the operation is too large")
			}
			sent = append(sent, op.removals[0].Keys...)
			op.apply()
		}
		if operations != 2 || !slices.Equal(sent, keys) {
			t.Errorf("%d keys were sent in %d operations, want all in their order in 2", len(sent), operations)
		}
	})
}

func TestStuckGroupRetainsOnlyItsOwnItems(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.partitions.Store(2)
		for range 100 {
			n.add(n.carts, "a", "b")
			n.expect(secondOfTwo, "carts/b").apply()
			n.addTags(1)
			n.expect(secondOfTwo, "#1").apply()
			n.expect(metadata, "#1").apply()
		}
		n.wantPending(2, 0)
		n.wantHidden(firstOfTwo, n.carts, "a")
		n.wantHidden(secondOfTwo, n.carts, "")
		if !n.HidesTags(firstOfTwo, tagsOf(1)) || n.HidesTags(secondOfTwo, tagsOf(1)) {
			t.Error("the tag must be hidden in the stuck group, and only there")
		}
		n.next(firstOfTwo).finish(errs.ErrNoLeader)
		n.wantReserved(keyCost + command.TagSize)
		n.expect(firstOfTwo, "carts/a #1").apply()
		n.wantPending(0, 0)
	})
}
