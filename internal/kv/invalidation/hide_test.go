package invalidation_test

import (
	"slices"
	"testing"
)

func TestSnapshotKeepsHidingWhatWasPending(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.prices, "a")
		n.addTags(1)
		withKey := n.Snapshot(metadata, n.prices.Set)
		n.addAll(n.prices)
		withAll := n.Snapshot(metadata, n.prices.Set)
		n.next(metadata).apply()
		n.next(metadata).apply()
		if !withKey.Hides("a", nil) || !withKey.Hides("b", tagsOf(1)) || withKey.Hides("b", tagsOf(2)) {
			t.Error("the first snapshot must hide its key and its tag, and no other")
		}
		if !withAll.Hides("b", nil) {
			t.Error("the second snapshot must hide all keys")
		}
	})
}

func TestFilterHidesATagThatIsAppliedDuringTheLookup(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.partitions.Store(2)
		n.addTags(2)
		n.addTags(1)
		early := n.NewTagFilter(metadata)
		n.expect(metadata, "#2").apply()
		late := n.NewTagFilter(metadata)
		n.expect(metadata, "#1").apply()
		n.expect(firstOfTwo, "#2").apply()
		if !early.Hides(slices.Concat(tagsOf(0), tagsOf(2), tagsOf(3))) || early.Hides(tagsOf(3)) {
			t.Error("the filter must hide the tags that were pending, and no other")
		}
		if late.Hides(tagsOf(2)) {
			t.Error("the filter hides a tag that its group had applied before the lookup")
		}
	})
}
