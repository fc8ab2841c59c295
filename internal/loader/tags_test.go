package loader

import "testing"

func TestValueIsDiscardedIfItsTagIsInvalidatedDuringLoad(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*fakeShard)
		stored string
	}{
		{"applied", func(s *fakeShard) { s.invalidateTag("red") }, ""},
		{"pending", func(s *fakeShard) { s.inject(faults{pendingTag: "red"}) }, ""},
		{"another tag", func(s *fakeShard) { s.invalidateTag("blue") }, "v"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				c := f.get("k")
				tt.change(f.shard)
				f.wantQuery("k").reply("v", "red", "green")
				c.want("v")
				f.wantStored("k", tt.stored)
			}, tagged)
		})
	}
}

func TestTagInvalidatedBeforeLoadDiscardsNothing(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.invalidateTag("red")
		f.load("k", "v", "red")
		f.wantStored("k", "v")
	}, tagged)
}

func TestOnlyCallersAfterTagInvalidationLoadAgain(t *testing.T) {
	for name, invalidate := range map[string]func(*fixture){
		"on another node": func(f *fixture) { f.shard.invalidateTag("red") },
		"on this node": func(f *fixture) {
			f.shard.inject(faults{pendingTag: "red"})
			f.group.ForgetTags(tagsOf("red"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				f.get("k")
				f.shard.set("other", "v") // so that the versions alone do not show that the tags are valid
				early := f.get("k")
				invalidate(f)
				late := f.get("k")
				f.wantQuery("k").reply("old", "red")
				early.want("old")
				f.wantQuery("k").reply("new", "red")
				late.want("new")
			}, tagged)
		})
	}
}

// The leader still has the entry that the pending invalidation hides. A value loaded now would be discarded.
func TestLoadWaitsForPendingTagThatHidesItsEntry(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.load("k", "old", "red")
		f.shard.inject(faults{pendingTag: "red"})
		c := f.get("k")
		f.wantNoQuery()
		f.shard.invalidateTag("red")
		f.shard.heal()
		f.wantQuery("k").reply("new", "red")
		c.want("new")
		f.wantStored("k", "new")
	}, tagged)
}
