package invalidation_test

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
)

func TestMetadataGroupStandsInForPartitionsThatDoNotExist(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.carts, "a")
		n.wantHidden(invalidation.AnyPartition, n.carts, "a")
		n.wantHidden(firstOfTwo, n.carts, "a")
		n.expect(metadata, "carts/a").apply()
		n.wantPending(0, 0)
	})
}

func TestPartitionsGetWhatWasAddedBeforeTheyWereKnown(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		ticket := n.addTags(1)
		n.add(n.carts, "a", "b")
		n.add(n.prices, "a")
		n.partitions.Store(2)
		n.expect(metadata, "#1").apply()
		n.expect(metadata, "prices/a").apply()
		n.expect(firstOfTwo, "carts/a #1").apply()
		n.wantHidden(invalidation.AnyPartition, n.carts, "b")
		last := n.expect(secondOfTwo, "carts/b #1")
		time.AfterFunc(time.Millisecond, func() { last.result <- nil })
		wantAwait(t, ticket, true, time.Millisecond)
		n.wantPending(0, 0)
	})
}

func TestRemovalsFollowANewNumberOfPartitions(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.partitions.Store(2)
		n.addAll(n.carts)
		n.addTags(1)
		n.expect(metadata, "#1").apply()
		n.expect(secondOfTwo, "carts/*").apply()
		n.add(n.carts, "c")
		n.partitions.Store(3)
		n.expect(firstOfTwo, "carts/*").apply() // in the previous cluster, so it does not count
		for i, want := range []string{"carts/* #1", "carts/* #1", "carts/* #1 carts/c"} {
			n.expect(invalidation.Group{Index: i, Total: 3}, want).apply()
		}
		n.wantPending(0, 0)
		if n.carts.Set.IsActive() || n.Tags().IsActive() {
			t.Error("a set is still active")
		}
	})
}
