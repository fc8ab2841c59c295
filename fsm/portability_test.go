package fsm

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// The same log produces the same state on every architecture, because a cluster can mix 32-bit and 64-bit
// nodes. Also run this test with GOARCH=386.
func TestStateIsEqualOnEveryArchitecture(t *testing.T) {
	wantState(t, command.S3FIFO, 27, 0xb4300058c646f98a)
	wantState(t, command.LRU, 21, 0x4c594335161d863a)
}

func wantState(t *testing.T, policy command.Policy, entries int, hash uint64) {
	t.Helper()
	r := newReplica(t)
	decisions := command.Decisions{Limit: command.Budget{Member: "n1", Bytes: 10_000}}
	for i := range 200 {
		if i > 0 { // the entry may evict all earlier writes, oldest first
			decisions.Victims.Add(sessions.Name, fmt.Sprint("key", i-1), uint64(i))
			decisions.Victims.Done()
		}
		timestamp := int64(i+1) * second
		part := batchOf(1, uint64(i+1), uint64(i+1), timestamp, set(fmt.Sprint("key", i), zeros[:i], explicitTTL(hour)))
		batches := []command.Batch{part}
		if i == 100 && policy != command.S3FIFO { // the map is full by now
			batches = append(batches, batchOf(2, 1, 1, timestamp, command.AppendDeclare(nil, timeout, sessions,
				[]command.Option{{Field: command.FieldPolicy, Value: uint64(policy)}})))
		}
		if err := r.Apply(uint64(i+1), entryOf(timestamp, timestamp, &decisions, batches...)); err != nil {
			t.Fatal(err)
		}
		decisions.Limit = command.Budget{}
	}
	if n, h := r.Account().Entries, r.hash(); n != entries || h != hash {
		t.Errorf("%d entries and the state hash %#x, want %d and %#x", n, h, entries, hash)
	}
}
