package loader

import "testing"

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
		"if the entry is replaced":   func(f *fixture) { f.shard.setWithSchema("k", "newer", otherSchema) },
		"if the entry is removed":    func(f *fixture) { f.shard.remove("k") },
		"if its tag is invalidated":  func(f *fixture) { f.shard.invalidateTag("red") },
		"if the other release stops": func(f *fixture) { f.m.otherReleaseRuns.Store(false) },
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

func TestShadowExpiresInsteadOfBeingRefreshed(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		loadShadow(f)
		sleep(refreshAfter - 1)
		f.get("k").want("ours")
		sleep(1)
		f.load("k", "new")
	}, tagged, refreshing)
}
