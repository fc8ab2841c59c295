package invalidation_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
)

func TestTagAndWholeMapCountOnce(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.partitions.Store(2)
		n.addTags(1)
		n.wantPending(1, 0)
		time.Sleep(time.Minute)
		n.addTags(1)
		n.addAll(n.carts)
		n.add(n.prices, "a", "b")
		n.wantPending(4, time.Minute)
	})
}

func TestFlushRejectsNewKeysAndWaitsForPendingOnes(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.carts, "b")
		flushed := make(chan error, 1)
		go func() { flushed <- n.Flush(t.Context()) }()
		synctest.Wait()

		if _, err := n.AddKeys(n.prices, keysOf("a")); !errors.Is(err, errs.ErrClosed) {
			t.Errorf("AddKeys() = %v, want ErrClosed", err)
		}
		n.partitions.Store(2)
		n.next(metadata).apply()
		if len(flushed) > 0 {
			t.Fatal("Flush returned while a key was pending")
		}
		n.next(secondOfTwo).apply()
		if len(flushed) == 0 || <-flushed != nil {
			t.Error("Flush must succeed as soon as no key is pending")
		}
	})
}

func TestFlushReportsLostInvalidations(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.prices, "a", "b")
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
		ticket := n.add(n.prices, "a")
		failure := errors.New("disk is broken")
		n.fail(failure)
		n.next(metadata).finish(errs.ErrClosed)
		wantAwait(t, ticket, false, 50*time.Millisecond)
		n.wantHidden(metadata, n.prices, "a")
		if err := n.Flush(t.Context()); !errors.Is(err, failure) {
			t.Errorf("Flush() = %v, want the node's failure", err)
		}
	})
}
