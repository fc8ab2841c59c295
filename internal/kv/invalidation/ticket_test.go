package invalidation_test

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
)

// wantAwait checks the result of waiting for a ticket, and how long that takes.
func wantAwait(t *testing.T, ticket *invalidation.Ticket, wantApplied bool, wantTook time.Duration) {
	t.Helper()
	start := time.Now()
	applied, err := await(t, ticket)
	if took := time.Since(start); applied != wantApplied || err != nil || took != wantTook {
		t.Errorf("Await() = %v, %v after %v; want %v, nil after %v", applied, err, took, wantApplied, wantTook)
	}
}

func TestCallerReturnsWhenItsOwnRemovalIsApplied(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		ticket := n.add(n.prices, "a")
		n.add(n.prices, "b") // is never applied
		op := n.next(metadata)
		time.AfterFunc(time.Millisecond, func() { op.result <- nil })
		wantAwait(t, ticket, true, time.Millisecond)
	})
}

func TestCallerDoesNotTakeAnEarlierAttemptForItsOwn(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.prices, "a")
		ticket := n.add(n.prices, "a")
		n.next(metadata).apply()
		wantAwait(t, ticket, false, invalidation.MaxWait)
		n.wantHidden(metadata, n.prices, "a")
	})
}

func TestCallerDoesNotWaitDuringAnOutage(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.startOutage(metadata)
		wantAwait(t, n.add(n.prices, "a"), false, 0)
		n.wantHidden(metadata, n.prices, "a")
	})
}

func TestOthersCanAwaitThePendingRemovalsOfAGroup(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.partitions.Store(2)
		n.add(n.carts, "b")
		wantAwait(t, n.Ticket(firstOfTwo), true, 0)
		wantAwait(t, n.Ticket(secondOfTwo), false, invalidation.MaxWait)
	})
}
