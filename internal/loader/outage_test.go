package loader

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/kv/local"
)

func TestValueIsCachedLocallyDuringOutage(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere) // the node requests no lease
		f.shard.inject(faults{outage: 1})
		f.load("k", "v")
		f.wantNotStored("k")
		sleep(local.MaxTTL - 1)
		f.get("k").want("v")
	})
}

func TestLocalValueIsDropped(t *testing.T) {
	for name, event := range map[string]func(*fixture){
		"after its TTL":      func(*fixture) { sleep(local.MaxTTL) },
		"after the outage":   func(f *fixture) { f.shard.heal() },
		"in the next outage": func(f *fixture) { f.shard.inject(faults{outage: 2}) },
		"by Forget":          func(f *fixture) { f.group.Forget("m", "k") },
		"by ForgetAll":       func(f *fixture) { f.group.ForgetAll("m") },
		"by ForgetTags":      func(f *fixture) { f.group.ForgetTags(tagsOf("red")) },
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				f.shard.inject(faults{outage: 1})
				f.load("k", "old", "red")
				event(f)
				f.load("k", "new", "red")
			}, tagged)
		})
	}
}

func TestValueIsNotCachedLocallyIfInvalidatedDuringLoad(t *testing.T) {
	for name, invalidate := range map[string]func(*Group){
		"key": func(g *Group) { g.Forget("m", "k") },
		"tag": func(g *Group) { g.ForgetTags(tagsOf("red")) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.shard.inject(faults{outage: 1})
				f.get("k")
				invalidate(f.group)
				f.wantQuery("k").reply("old", "red")
				f.load("k", "new")
			}, tagged)
		})
	}
}

// The key may have changed between the start of the load and that of the outage.
func TestLoadFromBeforeOutageIsNotCachedLocally(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		c := f.get("k")
		f.shard.inject(faults{outage: 1})
		f.wantQuery("k").reply("old")
		c.want("old")
		f.load("k", "new")
	})
}

func TestLoadFromOutageIsNeitherSharedNorStoredAfterIt(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{outage: 1})
		f.get("k")
		f.shard.heal()
		late := f.get("k")
		f.wantQuery("k").reply("old")
		f.wantNotStored("k")
		f.wantQuery("k").reply("new")
		late.want("new")
	})
}

// The node may then join a new cluster, which never received the invalidations made during the load.
func TestLoadFromBeforeJoinIsNeitherSharedNorStoredAfterIt(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{joining: true})
		early := f.get("k")
		f.shard.heal()
		late := f.get("k")
		f.wantQuery("k").reply("old")
		early.want("old")
		f.wantNotStored("k")
		f.wantQuery("k").reply("new")
		late.want("new")
	})
}

func TestValueIsCachedLocallyUntilJoin(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{joining: true})
		f.load("k", "old")
		f.get("k").want("old")
		f.shard.heal()
		f.load("k", "new")
		f.wantStored("k", "new")
	})
}

func TestLinearizableMapUsesNoLocalValue(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{outage: 1})
		f.load("k", "first")
		f.load("k", "second")
	}, linearizable)
}
