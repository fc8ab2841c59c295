package loader

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

func TestValueIsDiscardedIfKeyChangesDuringLoad(t *testing.T) {
	for _, tt := range []struct {
		name             string
		change           func(*fakeShard)
		returned, stored string
	}{
		{"removal", func(s *fakeShard) { s.remove("k") }, "loaded", ""},
		{"write", func(s *fakeShard) { s.set("k", "newer") }, "newer", "newer"},
		{"pending invalidation", func(s *fakeShard) { s.inject(faults{pendingKey: "k"}) }, "loaded", ""},
		{"data loss", func(s *fakeShard) { s.inject(faults{dataLosses: 1}) }, "loaded", ""},
		{"removal that the replica has not applied", func(s *fakeShard) {
			s.inject(faults{lagging: true})
			s.remove("k")
		}, "loaded", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				c := f.get("k")
				tt.change(f.shard)
				f.wantQuery("k").reply("loaded")
				c.want(tt.returned)
				f.wantStored("k", tt.stored)
				f.wantCount("Discarded", &f.counters.Discarded, 1)
			})
		})
	}
}

func TestChangeBeforeLeaseDiscardsNothing(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		f.get("k")
		f.shard.remove("k")
		f.shard.setLease("k", leaseState{})
		f.wantQuery("k").reply("v")
		f.wantStored("k", "v")
	})
}

func TestRemovalOfAnotherKeyDiscardsNothing(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.get("k")
		f.shard.remove("other")
		f.wantQuery("k").reply("v")
		f.wantStored("k", "v")
	})
}

func TestStoreIsRetriedAfterCollisionsWithOtherKeys(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{collisions: maxStoreAttempts - 1})
		f.load("a", "A")
		f.wantStored("a", "A")
		f.wantCount("Discarded", &f.counters.Discarded, 0)

		f.shard.inject(faults{collisions: maxStoreAttempts})
		f.load("b", "B")
		f.wantNotStored("b")
		f.wantCount("Discarded", &f.counters.Discarded, 1)
	})
}

// If the entry looked newer, it would be reloaded later than a minute after a lost invalidation.
func TestAgeOfDelayedValueCountsFromEndOfLoad(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{storeDelay: time.Second, collisions: 2})
		f.get("k")
		sleep(time.Second)
		loadEnd := time.Now()
		f.wantQuery("k").reply("v")
		sleep(3 * time.Second)
		f.wantStored("k", "v")
		if got := read(f.shard, func() time.Time { return f.shard.lastLoadEnd }); !got.Equal(loadEnd) {
			f.t.Errorf("the age counts from %v after the end of the load", got.Sub(loadEnd))
		}
	})
}

func TestSlowStoreHoldsUpNeitherCallersNorOtherNodes(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{storeDelay: 5 * time.Second})
		c := f.get("k")
		f.wantQuery("k").reply("v")
		sleep(maxStoreWait - 1)
		c.wantWaiting()
		sleep(1)
		c.want("v")

		sleep(f.maxResponseTimeout() - maxStoreWait)
		if f.shard.leaseOf("k").heldHere {
			f.t.Error("other nodes still wait for the value")
		}
		sleep(5 * time.Second)
		f.wantStored("k", "v")
	})
}

func TestFailedStoreDoesNotFailCaller(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{storeErr: errs.ErrFull})
		f.load("k", "v")
		f.wantCount("StoreErrors", &f.counters.StoreErrors, 1)
		f.wantCount("Discarded", &f.counters.Discarded, 0)
	})
}

func TestUnstorableValueIsOnlyReturned(t *testing.T) {
	run(t, func(f *fixture) {
		tooLarge := found("v")
		tooLarge.Err = errs.ErrTooLarge
		c := f.get("k")
		f.wantQuery("k").replyWith(tooLarge)
		c.want("v")
		f.wantNotStored("k")
		f.wantCount("StoreErrors", &f.counters.StoreErrors, 1)
	})
}

func TestValueThatTTLFuncRejectsRemovesUnreadableEntry(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setWithSchema("k", "unreadable", otherSchema)
		rejected := found("v")
		rejected.TTL = command.Remove
		c := f.get("k")
		f.wantQuery("k").replyWith(rejected)
		c.want("v")
		f.wantNotStored("k")
	})
}
