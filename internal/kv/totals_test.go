package kv

import (
	"sync"
	"sync/atomic"
	"testing"
)

func TestTotalsVisitOnlyChangedMaps(t *testing.T) {
	var s CounterSet
	busy := s.getOrCreate("busy")
	idle := s.getOrCreate("idle")
	idle.CountRead(true)
	idle.CountDiscarded(2)
	s.Totals()

	busy.CountRead(true)
	busy.CountRead(false)
	busy.CountStoreErrors(3, true)
	busy.CountStoreErrors(4, false)
	if n := len(s.records.tally.changed); n != 1 {
		t.Errorf("%d maps are listed, want 1", n)
	}
	want := Totals{Hits: 2, Misses: 1, Discarded: 2, StoreErrors: 7, Skipped: 3}
	if got := s.Totals(); got != want {
		t.Errorf("Totals = %+v, want %+v", got, want)
	}
}

func TestTotalsIncludeOwnReadsDuringConcurrentSums(t *testing.T) {
	const readers, reads = 4, 500
	var s CounterSet
	c := s.getOrCreate("m")
	var completed atomic.Uint64
	var running sync.WaitGroup
	for range readers {
		running.Go(func() {
			for range reads {
				c.CountRead(true)
				counted := completed.Add(1)
				if got := s.Totals().Hits; got < counted {
					t.Errorf("Totals has %d hits after %d", got, counted)
					return
				}
			}
		})
	}
	running.Wait()
	if got := s.Totals().Hits; got != readers*reads {
		t.Errorf("Totals has %d hits, want %d", got, readers*reads)
	}
}
