package loader

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/local"
)

// forEachRefusal runs a test for each reason why the cluster does not take a value, with both kinds of maps.
func forEachRefusal(t *testing.T, test func(*fixture), opts ...option) {
	for name, reason := range map[string]faults{
		"outage":               {outage: 1},
		"full budget":          {storeErr: errs.ErrFull},
		"skipped store":        {storeErr: errs.ErrSkipped},
		"slow store":           {storeDelay: 30 * time.Second, storeErr: errs.ErrSkipped},
		"pending invalidation": {pendingTag: "green"},
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				f.shard.inject(reason)
				test(f)
			}, append(opts, tagged)...)
		})
	}
}

// loadRefused loads a value for "k" that the cluster does not take, and calls during while the query runs.
func loadRefused(f *fixture, value string, during func(*fixture)) {
	f.t.Helper()
	c := f.get("k")
	q := f.wantQuery("k")
	during(f)
	q.reply(value, "red", "green")
	sleep(maxStoreWait)
	c.wantErr(nil)
}

func nothing(*fixture) {}

func TestRefusedValueStaysOnItsNode(t *testing.T) {
	forEachRefusal(t, func(f *fixture) {
		loadRefused(f, "v", nothing)
		f.shard.set("other", "v")
		f.shard.remove("other")
		f.shard.invalidateTag("blue")
		sleep(local.MaxTTL - maxStoreWait - 1)
		f.get("k").want("v")
		sleep(1)
		loadRefused(f, "new", nothing)
	})
}

func TestRefusedValueIsDroppedByAnyChangeSinceItsLoadStarted(t *testing.T) {
	for name, change := range map[string]func(*fixture){
		"removal":            func(f *fixture) { f.shard.remove("k") },
		"write and removal":  func(f *fixture) { f.shard.set("k", "v"); f.shard.remove("k") },
		"foreign write":      func(f *fixture) { f.shard.setWithSchema("k", "v", otherSchema) },
		"tag":                func(f *fixture) { f.shard.invalidateTag("red") },
		"snapshot":           func(f *fixture) { f.shard.play(func() { f.shard.installs++ }) },
		"data loss":          func(f *fixture) { f.shard.play(func() { f.shard.dataLosses++ }) },
		"write on this node": func(f *fixture) { f.group.Forget("m", "k") },
		"Clear on this node": func(f *fixture) { f.group.ForgetAll("m") },
		"tag on this node":   func(f *fixture) { f.group.ForgetTags(tagsOf("red")) },
	} {
		t.Run(name+" during the load", func(t *testing.T) {
			forEachRefusal(t, func(f *fixture) {
				loadRefused(f, "old", change)
				loadRefused(f, "new", nothing)
			})
		})
		t.Run(name+" after the load", func(t *testing.T) {
			forEachRefusal(t, func(f *fixture) {
				loadRefused(f, "old", nothing)
				f.get("k").want("old")
				change(f)
				loadRefused(f, "new", nothing)
			})
		})
	}
}

// The call has ended by the time that the node writes the key, and the store fails after that.
func TestLateRefusalDoesNotRestoreDroppedValue(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{storeDelay: time.Second, storeErr: errs.ErrSkipped})
		loadRefused(f, "old", nothing)
		sleep(maxStoreWait)
		f.group.Forget("m", "k")
		sleep(time.Second)
		loadRefused(f, "new", nothing)
	})
}

func TestRefusedValueIsNotOlderThanMaxStaleness(t *testing.T) {
	forEachRefusal(t, func(f *fixture) {
		loadRefused(f, "old", nothing)
		sleep(time.Second - maxStoreWait)
		loadRefused(f, "new", nothing)
	}, func(s *settings) { s.guarantee.Bounded, s.guarantee.Staleness = true, time.Second })
}

func TestNodeWithoutReplicaKeepsValuesOnlyDuringOutage(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.inject(faults{noReplica: true, storeErr: errs.ErrFull})
		f.load("k", "first", "red")
		f.load("k", "second", "red")
		f.shard.inject(faults{noReplica: true, outage: 1})
		f.load("k", "third", "red")
		f.get("k").want("third")
	}, partitioned, tagged)
}

func TestValueIsDroppedWithItsReplica(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.inject(faults{storeErr: errs.ErrFull})
		f.load("k", "old")
		f.shard.inject(faults{noReplica: true})
		f.load("k", "new")
	}, partitioned)
}

func TestSlowStoreFreesLocalValue(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{storeDelay: time.Second})
		loadRefused(f, "v", nothing)
		sleep(time.Second)
		f.wantStored("k", "v")
		if !f.group.local.IsEmpty() {
			f.t.Error("the node keeps a copy of a stored value")
		}
	})
}
