package loader

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/lease"
)

// loadShadow loads a key whose entry belongs to another running release.
func loadShadow(f *fixture) {
	f.t.Helper()
	f.m.otherReleaseRuns.Store(true)
	f.shard.setWithSchema("k", "theirs", otherSchema)
	f.load("k", "ours", "red")
}

func TestEntryOfRunningReleaseIsShadowed(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		loadShadow(f)
		f.wantStored("k", "theirs")
		f.shard.invalidateTag("blue")
		f.get("k").want("ours")
	}, tagged)
}

func TestEntryOfStoppedReleaseIsReplaced(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setWithSchema("k", "theirs", otherSchema)
		f.load("k", "ours")
		f.wantStored("k", "ours")
	})
}

func TestShadowIsDropped(t *testing.T) {
	for name, event := range map[string]func(*fixture){
		"if the entry is replaced":  func(f *fixture) { f.shard.setWithSchema("k", "newer", otherSchema) },
		"if the entry is removed":   func(f *fixture) { f.shard.remove("k") },
		"if its tag is invalidated": func(f *fixture) { f.shard.invalidateTag("red") },
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				loadShadow(f)
				event(f)
				f.load("k", "new")
			}, tagged)
		})
	}
}

func TestShadowIsValidWhileItsEntryIsUnchanged(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		loadShadow(f)
		f.m.otherReleaseRuns.Store(false)
		f.shard.inject(faults{installs: 1})
		sleep(time.Hour)
		f.get("k").want("ours")

		f.shard.set("k", "replaced")
		sleep(local.MaxTTL)
		if !f.group.local.IsEmpty() {
			f.t.Error("the shadow of a replaced entry was not freed")
		}
	}, tagged)
}

func TestShadowExpiresInsteadOfBeingRefreshed(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		loadShadow(f)
		sleep(refreshAfter - 1)
		f.get("k").want("ours")
		sleep(1)
		f.load("k", "new")
	}, tagged, refreshing)
}

func TestLoadOfShadowNeitherTakesNorAwaitsLease(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.m.otherReleaseRuns.Store(true)
		f.shard.setWithSchema("a", "theirs", otherSchema)
		f.shard.setWithSchema("b", "theirs", otherSchema)
		f.shard.setLease("a", loadingElsewhere)
		first := f.getMany("a", "b")
		q := f.wantQuery("a", "b")
		if f.shard.leaseOf("b").heldHere {
			f.t.Error("the node holds a lease")
		}
		second := f.get("b")
		q.replyWith(found("A"), found("B"))
		first.want("A", "B")
		second.want("B")
	})
}

func TestWaiterLoadsShadowOnceOtherReleaseHasStored(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.m.otherReleaseRuns.Store(true)
		f.shard.setLease("k", loadingElsewhere)
		f.get("k")
		f.shard.setWithSchema("k", "theirs", otherSchema)
		sleep(lease.PollInterval)
		f.wantQuery("k").reply("ours")
		f.get("k").want("ours")
		f.wantStored("k", "theirs")
	})
}

func TestOneNodeReplacesEntryOfStoppedRelease(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setWithSchema("k", "theirs", otherSchema)
		f.shard.setLease("k", loadingElsewhere)
		c := f.get("k")
		f.shard.set("k", "ours")
		c.want("ours")
	})
}

// The load function may read entries that were removed before the other release wrote its entry.
func TestLoadOnLaggingReplicaShadowsNoNewerEntry(t *testing.T) {
	run(t, func(f *fixture) {
		f.m.otherReleaseRuns.Store(true)
		f.shard.inject(faults{lagging: true})
		f.shard.setWithSchema("k", "theirs", otherSchema)
		f.get("k")
		sleep(lease.Timeout)
		f.wantQuery("k").reply("old")
		f.shard.heal()
		f.load("k", "new")
	})
}
