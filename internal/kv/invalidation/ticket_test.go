package invalidation_test

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
)

// wantAwait checks the result of AwaitAll, and how long it takes.
func wantAwait(t *testing.T, tickets []invalidation.Ticket, wantApplied bool, wantTook time.Duration) {
	t.Helper()
	start := time.Now()
	applied, err := invalidation.AwaitAll(t.Context(), tickets)
	if took := time.Since(start); applied != wantApplied || err != nil || took != wantTook {
		t.Errorf("AwaitAll() = %v, %v after %v; want %v, nil after %v", applied, err, took, wantApplied, wantTook)
	}
}

func TestCallerReturnsWhenItsOwnRemovalIsApplied(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		tickets := r.add("a")
		op := r.expect("a")
		r.add("b") // is never applied
		time.AfterFunc(time.Millisecond, op.apply)
		wantAwait(t, tickets, true, time.Millisecond)
	})
}

func TestCallerDoesNotTakeAnEarlierAttemptForItsOwn(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.add("a")
		earlier := r.expect("a")
		tickets := r.add("a")
		earlier.apply()
		wantAwait(t, tickets, false, invalidation.MaxWait)
		r.wantHidden("a")
	})
}

func TestCallerDoesNotWaitDuringAnOutage(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.outage.Store(1)
		wantAwait(t, r.add("a"), false, 0)
		r.wantHidden("a")
	})
}

func TestOthersCanAwaitThePendingRemovalsOfAShard(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.addToShards(nil, keysOf("a"))
		wantAwait(t, r.set.Tickets(firstOfTwo), true, 0)
		wantAwait(t, r.set.Tickets(secondOfTwo), false, invalidation.MaxWait)
	})
}
