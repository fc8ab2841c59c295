package fsm

import (
	"fmt"
	"testing"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/snapshot"
)

// A load starts at version 2, after "k" and another key were written. Each case lists the operations that
// follow, and whether the loaded value may still be stored.
func TestSetManyIfUnchangedSeesEveryChange(t *testing.T) {
	const since = 2
	other := command.Target{Type: sessions.Type, Name: "other"}
	for name, c := range map[string]struct {
		then   []op
		stored bool
	}{
		"nothing":                {stored: true},
		"delete of another key":  {then: []op{del("l")}, stored: true},
		"clear of another map":   {then: []op{command.AppendClear(nil, timeout, other)}, stored: true},
		"set":                    {then: []op{set("k", "new", noTTL)}},
		"delete":                 {then: []op{del("k")}},
		"delete of several keys": {then: []op{del("l", "k")}},
		"delete if version":      {then: []op{set("k", "new", noTTL), deleteIfVersion("k", 3)}},
		"clear":                  {then: []op{clearMap()}},
		"drop":                   {then: []op{command.AppendDrop(nil, timeout, sessions.Name)}},
		"set that expires":       {then: []op{set("k", "new", explicitTTL(1))}},
		"delete and set":         {then: []op{del("k"), set("k", "new", noTTL)}},
		"set, drop and new map": {then: []op{set("k", "new", noTTL), command.AppendDrop(nil, timeout, sessions.Name),
			set("l", "v", noTTL)}},
		"delete that finds none":  {then: []op{deleteIfVersion("k", 99)}, stored: true},
		"change of the expiry":    {then: []op{setTTL("k", hour)}, stored: true},
		"expiry of the old entry": {then: []op{setTTL("k", 1)}, stored: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			r.do(1, set("k", "old", noTTL), set("l", "v", noTTL))
			if len(c.then) > 0 {
				r.do(1, c.then...)
			}
			r.apply(second, &command.Decisions{Expire: 9})
			old := uint64(1)
			if name == "expiry of the old entry" {
				old = 0
			}
			got := r.do(second, setIfUnchanged("k", old, since, "found"))[0]
			if stored := got.Version == 0; got.Code != command.Applied || stored != c.stored {
				t.Errorf("%+v, want stored: %v", got, c.stored)
			}
		})
	}
}

// The entry has expired, and is still in memory.
func TestSetManyIfUnchangedSeesExpiredEntry(t *testing.T) {
	r := newReplica(t)
	r.do(1, set("k", "of another writer", explicitTTL(1)))
	expect(t, "before the write", r.do(second, setIfUnchanged("k", 0, 0, "found")), command.Applied, 1)
	expect(t, "after the write", r.do(second, setIfUnchanged("k", 0, 1, "found")), command.Applied, 0)
}

// A value whose load started before the map was dropped does not recreate the map.
func TestSetManyIfUnchangedDoesNotRecreateDroppedMap(t *testing.T) {
	r := newReplica(t)
	r.do(1, set("k", "v", noTTL), command.AppendDrop(nil, timeout, sessions.Name))
	expect(t, "the store", r.do(1, setIfUnchanged("k", 0, 1, "found")), command.Applied, 1)
	if len(r.tables.byName) > 0 {
		t.Error("the map exists again")
	}
}

func TestLastChange(t *testing.T) {
	r := newReplica(t)
	r.do(1, set("k", "v", noTTL), set("l", "v", noTTL), del("missing"), set("l", "w", noTTL))
	table := r.Table(sessions.Name)
	for key, want := range map[string]uint64{"k": 1, "l": 4, "missing": 3, "never": 0} {
		if s := table.Key(key); s.Changed != want || s.Now != 4 {
			t.Errorf("%q was changed at version %d of %d, want %d of 4", key, s.Changed, s.Now, want)
		}
	}
}

// One load started in a previous cluster, whose removals are lost. Another started before its node knew any
// version, so it may have too.
func TestSetManyIfUnchangedRejectsValuesFromPreviousCluster(t *testing.T) {
	r := newReplica(t)
	if err := r.Apply(1, entryOf(1, 0, &command.Decisions{FirstVersion: 100})); err != nil {
		t.Fatal(err)
	}
	expect(t, "loaded in the previous cluster", r.do(1, setIfUnchanged("k", 0, 99, "found")), command.Applied, 1)
	expect(t, "loaded at the start of this one", r.do(1, setIfUnchanged("k", 0, 100, "found")), command.Applied, 0)
	expect(t, "loaded before any version", r.do(1, setIfUnchanged("l", 0, 0, "found")), command.Applied, 1)
}

// deleteOthers returns a Delete that hits every slot of removals, but not the key "k".
func deleteOthers() op {
	keys := make([]string, command.MaxElements)
	for i := range keys {
		keys[i] = fmt.Sprint(i)
	}
	return del(keys...)
}

func TestOnlyItsOwnChangesAffectATrackedKey(t *testing.T) {
	other := command.Target{Type: sessions.Type, Name: "other"}
	for name, c := range map[string]struct {
		then    []op
		changed bool
	}{
		"deletions of other keys": {then: []op{deleteOthers()}},
		"clear of another map":    {then: []op{command.AppendClear(nil, timeout, other)}},
		"expiry of the old entry": {then: []op{setTTL("k", 1)}},
		"set":                     {[]op{set("k", "new", noTTL)}, true},
		"set that expires":        {[]op{set("k", "new", explicitTTL(1))}, true},
		"delete":                  {[]op{del("k")}, true},
		"delete if version":       {[]op{deleteIfVersion("k", 1)}, true},
		"clear":                   {[]op{clearMap()}, true},
		"drop":                    {[]op{command.AppendDrop(nil, timeout, sessions.Name)}, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			r.do(1, set("k", "old", noTTL))
			tracking, start := r.History.Track(sessions.Name, "k")
			earlier, _ := r.History.Track(sessions.Name, "k")
			earlier.Stop() // must not stop the other tracking
			r.do(1, c.then...)
			r.apply(second, &command.Decisions{Expire: 9})
			if got := r.History.Key(sessions.Name, "k"); (got.Changed > start.Now) != c.changed {
				t.Errorf("changed at %d, tracked since %d, want a change: %v", got.Changed, start.Now, c.changed)
			}
			tracking.Stop()
			if len(r.History.tracker) != 0 {
				t.Error("the tracker is not empty")
			}
		})
	}
}

func TestUntrackedKeyHasAnUpperBound(t *testing.T) {
	r := newReplica(t)
	r.do(1, deleteOthers())
	if got := r.History.Key(sessions.Name, "k").Changed; got != 1 {
		t.Errorf("changed at version %d, want 1; otherwise deleteOthers causes no collision", got)
	}
}

func TestTrackedKeySeesRemovalsInASnapshot(t *testing.T) {
	leader, follower := newReplica(t), newReplica(t)
	tracking, start := follower.History.Track(sessions.Name, "k")
	defer tracking.Stop()
	leader.do(1, del("k"))
	b := NewBuilder()
	if _, err := snapshot.NewDecoder(b.Record).Write(snapshotOf(t, leader.Machine)); err != nil {
		t.Fatal(err)
	}
	follower.Adopt(b)
	if got := follower.History.Key(sessions.Name, "k"); got.Changed <= start.Now {
		t.Errorf("changed at version %d, tracked since %d, want a change", got.Changed, start.Now)
	}
}

// After its cluster has merged into another, the node has the state of that cluster, whose versions are
// lower.
func TestTrackerForgetsTheVersionsOfAReplacedState(t *testing.T) {
	r := newReplica(t)
	tracking, _ := r.History.Track(sessions.Name, "k")
	defer tracking.Stop()
	r.do(1, del("k"), clearMap())
	r.Reset()
	if got := r.History.Key(sessions.Name, "k"); got.Changed > got.Now {
		t.Errorf("changed at version %d of %d, so no load can ever be stored", got.Changed, got.Now)
	}
}

func TestRemovingKeyWithHashZeroAffectsNoOtherKey(t *testing.T) {
	const chosen = "d9bdaaaaaaaaaaaauqtcxt53"
	if hash := xxhash.Sum64String(chosen); hash != 0 {
		t.Fatalf("the key has the hash %d", hash)
	}
	r := newReplica(t)
	tracking, _ := r.History.Track(sessions.Name, "tracked")
	defer tracking.Stop()
	r.do(1, del(chosen))
	for key, want := range map[string]uint64{chosen: 1, "tracked": 0, "untracked": 0} {
		if got := r.History.Key(sessions.Name, key).Changed; got != want {
			t.Errorf("%s changed at version %d, want %d", key, got, want)
		}
	}
}
