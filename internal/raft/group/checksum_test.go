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
	"github.com/inelpandzic/imdgo/internal/panics"
)

// checksumFixture is a replica whose entries fill most of its budget.
type checksumFixture struct {
	*Replica
	t     *testing.T
	index uint64
}

func newChecksumFixture(t *testing.T) *checksumFixture {
	f := &checksumFixture{Replica: newIdleReplica(t, memory.Budget{Entries: 1 << 20}, clock.Default()), t: t}
	f.life.calls = panics.Group{} // newIdleReplica has closed it
	t.Cleanup(f.life.calls.Close)
	f.fill()
	return f
}

func (f *checksumFixture) nextEntry(op []byte) *raft.Log {
	f.index++
	batch := command.Batch{FirstPending: 1, First: 1, Count: 1, Origin: f.index, Base: 1, Ops: op}
	return &raft.Log{Index: f.index, Data: encodeEntry(&batch, 1)}
}

func (f *checksumFixture) fill() {
	target := command.Target{Name: "m"}
	f.fsm.Apply(f.nextEntry(command.AppendClear(nil, 100, target)))
	for i := range 8 {
		set := command.AppendSet(nil, command.Set, 100, target, fmt.Sprint(i), command.TTL{}, make([]byte, 1e5), nil)
		f.fsm.Apply(f.nextEntry(set))
	}
}

// startSlowChecksum starts a checksum that takes about d, and returns its index.
func (f *checksumFixture) startSlowChecksum(d time.Duration) uint64 {
	entry := f.nextEntry(command.AppendChecksum(nil, 100))
	if err := f.group.State.Apply(entry.Index, entry.Data); err != nil {
		f.t.Fatal(err)
	}
	task := f.group.State.TakeChecksumTasks()[0]
	f.fsm.startChecksum(func(pace func() error) {
		for end := time.Now().Add(d); time.Now().Before(end) && pace() == nil; {
			time.Sleep(time.Millisecond)
		}
		task(pace)
	})
	return entry.Index
}

// The view of a checksum retains a cleared map, so refilling the map exceeds the budget.
func TestWritesWaitBrieflyForAChecksumThatTakesTheirMemory(t *testing.T) {
	for hashing, isFinished := range map[time.Duration]bool{maxChecksumWait / 2: true, time.Minute: false} {
		synctest.Test(t, func(t *testing.T) {
			f := newChecksumFixture(t)
			index := f.startSlowChecksum(hashing)
			start := time.Now()
			f.fill()
			if took := time.Since(start); took > maxChecksumWait+10*time.Millisecond {
				t.Errorf("hashing for %v: the writes took %v", hashing, took)
			}
			if got := f.group.State.Checksum(); (got.Index == index) != isFinished {
				t.Errorf("hashing for %v: the checksum is %+v", hashing, got)
			}
		})
	}
}

func TestManyChecksumsDelayNoWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newChecksumFixture(t)
		start := time.Now()
		var last uint64
		for range 5 {
			last = f.startSlowChecksum(time.Second)
		}
		if took := time.Since(start); took > 10*time.Millisecond || len(f.fsm.checksums) > maxChecksums {
			t.Errorf("starting them took %v, and %d are running", took, len(f.fsm.checksums))
		}
		time.Sleep(2 * time.Second)
		if got := f.group.State.Checksum(); got.Index != last {
			t.Errorf("the checksum is %+v, want that of index %d", got, last)
		}
	})
}
