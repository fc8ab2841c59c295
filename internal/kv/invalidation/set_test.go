package invalidation_test

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
)

var (
	firstOfTwo  = invalidation.Position{Index: 0, Total: 2}
	secondOfTwo = invalidation.Position{Index: 1, Total: 2}
)

func TestStuckShardDoesNotDelayAnother(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.addToShards(keysOf("a"), keysOf("a"))
		for range 2 {
			if op := r.next(); op.at == secondOfTwo {
				op.apply()
			}
		}
		if !r.set.Hides(firstOfTwo, "a") || r.set.Hides(secondOfTwo, "a") {
			t.Error("the key must be hidden in the stuck shard, and only there")
		}
	})
}

func TestKeyFromBeforeThePartitionsWereKnownIsHiddenInAll(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.add("a")
		if !r.set.Hides(firstOfTwo, "a") || !r.set.Hides(secondOfTwo, "a") {
			t.Error("a partition serves the key")
		}
	})
}

func TestSnapshotKeepsHidingWhatWasPending(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.add("a")
		withKey := r.set.Snapshot(whole)
		r.expect("a").apply()
		n.Requeue(r, []invalidation.Position{whole}, nil)
		withClear := r.set.Snapshot(whole)
		r.expect().apply()
		if !withKey.Hides("a") || withKey.Hides("b") {
			t.Error("the first snapshot must hide its key, and no other")
		}
		if !withClear.Hides("b") {
			t.Error("the snapshot of a Clear must hide all keys")
		}
	})
}
