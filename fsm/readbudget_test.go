package fsm

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/store"
)

// admit adds e to the read table, with decoded as the decoded form of v.
func admit(table *Table, e *store.Entry, v *store.Value, decoded any, bytes int64) {
	table.Admit(store.Found{Entry: e, Value: v, Decoded: &store.DecodedValue{Value: decoded}}, bytes)
}

// decodedOf returns the decoded form of v in the read table, or nil.
func decodedOf(table *Table, e *store.Entry, v *store.Value) any {
	if d := table.WithDecoded(e, v).Decoded; d != nil {
		return d.Value
	}
	return nil
}

// A reader looks up an entry and decodes its value. Before the reader caches the
// decoded value, a write overwrites the value, deletes the entry, or clears the map and writes the
// key again.
func TestStaleDecodedValueIsNotCached(t *testing.T) {
	for name, change := range map[string][]op{
		"overwritten":         {set("k", "w", noTTL)},
		"deleted":             {del("k")},
		"cleared":             {clearMap()},
		"cleared and written": {clearMap(), set("k", "v", noTTL)},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			table := r.Table(sessions.Name)
			r.do(0, set("k", "v", noTTL), set("l", "v", noTTL))
			e, v := table.Lookup(sessions.Type, "k")
			r.do(0, change...)
			admit(table, e, v, "decoded", 1)
			if decodedOf(table, e, v) != nil || r.Local.Used() != 0 {
				t.Errorf("the stale value %v is cached, %d bytes", decodedOf(table, e, v), r.Local.Used())
			}
		})
	}
}

func TestReadTableOfZeroBytesIsEmpty(t *testing.T) {
	r := newReplica(t)
	r.Balancer.SetLocalShare(0)
	table := r.Table(sessions.Name)
	r.do(0, set("k", "v", noTTL))
	e, v := table.Lookup(sessions.Type, "k")
	admit(table, e, v, "decoded", 1)
	if decodedOf(table, e, v) != nil || r.Local.Used() != 0 {
		t.Error("a value was cached")
	}
}
