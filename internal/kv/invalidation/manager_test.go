package invalidation_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
)

// keyCost is the memory of a pending key of one byte.
const keyCost = 97

func (n *node) wantReserved(want int64) {
	n.t.Helper()
	if got := n.reserved.Load(); got != want {
		n.t.Fatalf("%d bytes are reserved, want %d", got, want)
	}
}

func (n *node) wantPending(want int, wantAge time.Duration) {
	n.t.Helper()
	if got, age := n.Pending(); got != want || age != wantAge {
		n.t.Fatalf("Pending() = %d, %v; want %d, %v", got, age, want, wantAge)
	}
}

func TestOnlyFailingQueuesReserveMemory(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.add("a", "b")
		op := r.expect("a", "b")
		n.wantReserved(0)
		op.finish(errs.ErrNoLeader)
		n.wantReserved(2 * keyCost)
		r.expect("a", "b").apply()
		n.wantReserved(0)
	})
}

func TestOverflowClearsTheLargestFailingSet(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.limit.Store(2 * keyCost)
		healthy, small, large := n.newRemover(), n.newRemover(), n.newRemover()
		small.outage.Store(1)
		large.outage.Store(1)
		healthy.add("a", "b", "c")
		large.add("a", "b")
		small.add("a")

		healthy.wantHidden("a", "b", "c")
		large.wantHidden("a", "b", "c", "d")
		small.wantHidden("a")
		n.wantReserved(keyCost)
		n.wantPending(6, 0)
		if !n.hasLogged("invalidations_overflowed") {
			t.Error("the overflow was not logged")
		}
	})
}

func TestShrinkEnforcesALoweredLimit(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.outage.Store(1)
		r.add("a")
		n.limit.Store(keyCost - 1)
		n.Shrink()
		r.wantHidden("a", "b", "c", "d")
		n.wantReserved(0)
	})
}

func TestKeyForAllShardsCountsOnce(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		keys, tags := n.newRemover(), n.newRemover()
		tags.set.AllShards = true
		tags.addToShards(keysOf("a"), keysOf("a"))
		n.wantPending(1, 0)
		time.Sleep(time.Minute)
		keys.addToShards(keysOf("a"), keysOf("b"))
		n.wantPending(3, time.Minute)
	})
}

func TestFlushRejectsNewKeysButWaitsForRequeuedOnes(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.add("a")
		op := r.expect("a")
		flushed := make(chan error, 1)
		go func() { flushed <- n.Flush(t.Context()) }()
		synctest.Wait()

		if _, err := n.Add(r, [][]invalidation.Key{keysOf("b")}); !errors.Is(err, errs.ErrClosed) {
			t.Errorf("Add() = %v, want ErrClosed", err)
		}
		n.Requeue(r, []invalidation.Position{secondOfTwo}, keysOf("a"))
		op.apply()
		if len(flushed) > 0 {
			t.Fatal("Flush returned while a key was pending")
		}
		r.expect("a").apply()
		if len(flushed) == 0 || <-flushed != nil {
			t.Error("Flush must succeed as soon as no key is pending")
		}
	})
}

func TestFlushReportsLostInvalidations(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.newRemover().add("a", "b")
		start := time.Now()
		for range 2 { // only the first call waits
			err := n.Flush(t.Context())
			if !errors.Is(err, errs.ErrTimeout) || !strings.Contains(err.Error(), "2 invalidations are lost") {
				t.Errorf("Flush() = %v, want a timeout that counts the keys", err)
			}
		}
		if took := time.Since(start); took != timeout {
			t.Errorf("Flush took %v, want %v", took, timeout)
		}
	})
}

func TestFailedNodeStopsRetryingButKeepsHiding(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		tickets := r.add("a")
		op := r.expect("a")
		failure := errors.New("disk is broken")
		n.fail(failure)
		op.finish(errs.ErrClosed)
		wantAwait(t, tickets, false, 0)
		r.wantHidden("a")
		if err := n.Flush(t.Context()); !errors.Is(err, failure) {
			t.Errorf("Flush() = %v, want the node's failure", err)
		}
	})
}
