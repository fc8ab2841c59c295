package fsm

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/snapshot"
)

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
			if tracking.Stop(); len(r.History.tracker) != 0 {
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
