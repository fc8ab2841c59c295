package fsm

import (
	"fmt"
	"math"
	"runtime"
	"testing"
	"weak"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func TestResetEmptiesMachine(t *testing.T) {
	r := newReplica(t)
	empty := r.hash()
	table := r.Table(sessions.Name)
	for range 2 {
		p := batchOf(alice, 1, 1, 0, set("k", "v", explicitTTL(second)), declareTTL(5))
		if err := r.Apply(9, entryOf(7, 8, nil, p)); err != nil {
			t.Fatal(err)
		}
		r.expectEntry("k", "v@1 until 1000000007")
		r.Reset()
		if r.hash() != empty || r.Index() != 0 || r.Clock() != 0 || r.Planner.HasExpiringEntries() || table.Len() != 0 {
			t.Error("Reset left some state")
		}
		if r.Table(sessions.Name) != table {
			t.Error("Reset replaced the table")
		}
	}
}

// After entries are removed, the machine has no pointer to them, even if no reader and no log
// entry follows. A single entry of a cleared map would keep all its entries in memory, because
// they are linked in eviction order.
func TestRemovedEntriesAreGarbageCollected(t *testing.T) {
	testtier.Long(t)
	for name, remove := range map[string]func(r *replica, keys []string){
		"cleared": func(r *replica, _ []string) { r.do(second, clearMap()) },
		"deleted": func(r *replica, keys []string) {
			r.do(second, del(keys...))
			drainReadReport(r)
		},
		"replaced": func(r *replica, _ []string) { r.Adopt(NewBuilder()) },
		"expired": func(r *replica, _ []string) {
			r.apply(2*hour, &command.Decisions{Expire: math.MaxInt32})
			drainReadReport(r)
		},
		"evicted": func(r *replica, _ []string) {
			d := command.Decisions{
				Limit:   command.Budget{Member: "m", Bytes: 1},
				Victims: command.Victims{MaxBytes: 1 << 20},
			}
			for r.Account().Entries > 0 {
				d.Victims.Reset()
				r.Planner.AddVictims(&d.Victims, 0)
				if err := r.Apply(r.Index()+1, entryOf(second, 0, &d)); err != nil {
					r.t.Fatal(err)
				}
			}
			drainReadReport(r)
		},
		"reset": func(r *replica, _ []string) {
			before := r.Resets()
			r.Reset()
			if r.Resets() != before+1 {
				r.t.Errorf("Resets() increased by %d, want 1", r.Resets()-before)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			table := r.Table(sessions.Name)
			var keys []string
			for i := range 3000 {
				keys = append(keys, fmt.Sprint("key", i))
				r.do(second, set(keys[i], "v", explicitTTL(hour)))
			}
			d := command.Decisions{
				Limit:   command.Budget{Member: "m", Bytes: r.Account().Used},
				Victims: command.Victims{MaxBytes: 1 << 20},
			}
			r.Planner.AddVictims(&d.Victims, 1<<10)
			if err := r.Apply(r.Index()+1, entryOf(second, 0, &d)); err != nil {
				t.Fatal(err)
			}
			r.Reads.Collect(true)
			entries := readAll(table, keys)
			remove(r, keys)
			if a := r.Account(); a.Entries != 0 || a.Used != 0 || r.Local.Used() != 0 {
				t.Errorf("the account is not empty: %+v, %d decoded bytes", a, r.Local.Used())
			}
			runtime.GC()
			left := 0
			for _, e := range entries {
				if e.Value() != nil {
					left++
				}
			}
			if left > 0 {
				t.Errorf("%d of %d entries are still in memory", left, len(entries))
			}
			runtime.KeepAlive(r)
		})
	}
}

// drainReadReport sends the read reports, as a node does a few times a second. Until then the
// report may contain removed entries. Each keeps only itself in memory.
func drainReadReport(r *replica) {
	r.Reads.Report(command.MaxReadReport)
	r.Reads.Report(command.MaxReadReport)
}

// readAll reads and decodes the entries of the keys.
func readAll(table *Table, keys []string) (entries []weak.Pointer[store.Entry]) {
	for _, key := range keys {
		e, v := table.Lookup(sessions.Type, key)
		admit(table, e, v, "decoded", 1)
		table.MarkRead(e)
		entries = append(entries, weak.Make(e))
	}
	return entries
}
