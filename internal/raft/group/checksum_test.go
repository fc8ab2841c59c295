package group

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/memory"
)

// The view of a checksum retains a cleared map, so refilling the map exceeds the budget.
func TestWritesWaitForAChecksumThatTakesTheirMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newIdleReplica(t, memory.Budget{Entries: 1 << 20}, clock.Default())
		state := r.group.State
		entryOf := func(index uint64, op []byte) []byte {
			return encodeEntry(&command.Batch{FirstPending: 1, First: 1, Count: 1, Origin: index, Base: 1, Ops: op}, 1)
		}
		fill := func(from uint64) {
			for i := range uint64(8) {
				set := command.AppendSet(nil, command.Set, 100, command.Target{Name: "m"}, fmt.Sprint(i), command.TTL{},
					make([]byte, 100_000), nil)
				r.fsm.Apply(&raft.Log{Index: from + i, Data: entryOf(from+i, set)})
			}
		}
		fill(1)
		if err := state.Apply(9, entryOf(9, command.AppendChecksum(nil, 100))); err != nil {
			t.Fatal(err)
		}
		task := state.TakeChecksumTasks()[0]
		done := make(chan struct{})
		r.fsm.checksums = append(r.fsm.checksums, done)
		time.AfterFunc(time.Second, func() {
			defer close(done)
			task(t.Context().Err)
		})

		r.fsm.Apply(&raft.Log{Index: 10, Data: entryOf(10, command.AppendClear(nil, 100, command.Target{Name: "m"}))})
		fill(11)
		if got := state.Checksum(); got.Index != 9 {
			t.Errorf("after the writes, the checksum is %+v, want that of index 9", got)
		}
		<-done
	})
}
