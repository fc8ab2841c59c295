package fsm

import (
	"fmt"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// newUncheckedReplica returns a replica that skips its invariant checks during a log entry.
func newUncheckedReplica(t *testing.T) *replica {
	r := newReplica(t)
	r.onResults = nil
	return r
}

// fastestWrite returns the minimum time, over many runs, that a leader needs for a log entry with one
// write. A loaded machine slows down some runs, but not all.
func fastestWrite(r *replica) time.Duration {
	shortest := time.Hour
	for i := range 300 {
		write := batchOf(alice, uint64(i+1), uint64(i+1), 1, put(mapNamed("written"), "k", 1))
		start := time.Now()
		var d command.Decisions
		r.Planner.Due(1)
		r.Planner.AddVictims(&d.Victims, int64(len(write.Ops)))
		r.apply(1, &d, write)
		r.Planner.HasExpiringEntries()
		r.Planner.NextDue()
		r.Planner.RebuildingIndex()
		r.Planner.Shrinking()
		shortest = min(shortest, time.Since(start))
	}
	return shortest
}

// Thousands of empty or idle maps do not slow down writes to another map, even if memory is full.
func TestIdleMapsDoNotSlowDownWrites(t *testing.T) {
	testtier.Long(t)
	const maps = 2000
	want := fastestWrite(newUncheckedReplica(t))
	for name, ops := range map[string]func(target command.Target) []op{
		"emptied": func(m command.Target) []op {
			return []op{put(m, "k", 1), command.AppendDelete(nil, timeout, m, []string{"k"})}
		},
		"with limits": func(m command.Target) []op {
			return []op{command.AppendDeclare(nil, timeout, m,
				[]command.Option{{Field: command.FieldEntries, Value: 5}})}
		},
		"with entries": func(m command.Target) []op {
			return []op{command.AppendSet(nil, command.Set, timeout, m, "k", explicitTTL(hour), nil, nil)}
		},
	} {
		r := newUncheckedReplica(t)
		for i := range maps {
			r.Table(fmt.Sprint("opened", i))
			r.do(0, ops(mapNamed(fmt.Sprint("map", i)))...)
		}
		r.do(0, put(mapNamed("written"), "k", 1))
		for range maxIdleLogEntries {
			r.do(0)
		}
		r.state.setBudget(command.Budget{Member: "n1", Bytes: r.state.used})
		if got := fastestWrite(r); got > 10*want {
			t.Errorf("%d maps %s: a write takes %v, and %v without these maps", maps, name, got, want)
		}
	}
}
