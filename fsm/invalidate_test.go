package fsm

import (
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

func invalidate(removals ...op) op {
	return append(command.AppendInvalidate(nil, timeout, len(removals)), slices.Concat(removals...)...)
}

func removeKeys(m command.Target, keys ...string) op { return command.AppendDelete(nil, 0, m, keys) }

func removeTag(tag string) op {
	return command.AppendDeleteTagged(nil, 0, []uint64{command.HashTag(tag)})
}

func TestInvalidateAppliesAllRemovalsOrNone(t *testing.T) {
	r := newReplica(t)
	pages := mapNamed("pages")
	r.do(0, set("a", "v", noTTL), set("kept", "v", noTTL), setTagged(sessions, "b", noTTL, "x"), put(pages, "c", 1))
	removals := []op{removeKeys(sessions, "a"), removeTag("x"), command.AppendClear(nil, 0, pages)}
	wantLen := func(want int) {
		t.Helper()
		if got := r.Table(sessions.Name).Len() + r.Table(pages.Name).Len(); got != want {
			t.Errorf("%d entries are left, want %d", got, want)
		}
	}

	ofAnotherType := removeKeys(mapNamed(sessions.Name), "kept")
	expect(t, "with a mismatch", r.do(0, invalidate(append(removals, ofAnotherType)...)), command.MapMismatch, 3)
	wantLen(4)
	expect(t, "without", r.do(0, invalidate(removals...)), command.Applied, 0)
	wantLen(1)
}

func TestInvalidateCreatesNoMapButDiscardsItsLoads(t *testing.T) {
	for name, removal := range map[string]op{
		"Delete": removeKeys(sessions, "k"),
		"Clear":  command.AppendClear(nil, 0, sessions),
	} {
		r := newReplica(t)
		before := r.do(0, put(mapNamed("other"), "k", 1))[0].Version
		expect(t, name, r.do(0, invalidate(removal)), command.Applied, 0)
		if _, exists := r.Table(sessions.Name).Kind(); exists {
			t.Errorf("%s created the map", name)
		}
		expect(t, "a load from before "+name, r.do(0, storeLoaded("k", before, before)), command.Applied, 1)
	}
}
