package invalidation_test

import (
	"errors"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
)

func TestKeyIsPendingUntilItsRemovalIsApplied(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.prices, "a", "b")
		n.wantHidden(metadata, n.prices, "ab")
		n.wantHidden(metadata, n.pages, "")
		n.expect(metadata, "prices/a prices/b").apply()
		n.wantHidden(metadata, n.prices, "")
		if n.prices.Set.IsActive() {
			t.Error("the empty set is still active, which slows down every read")
		}
	})
}

func TestKeyThatIsAddedDuringAnAttemptIsRemovedAgain(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.prices, "a", "b")
		n.add(n.prices, "a", "c")
		n.expect(metadata, "prices/a prices/b").apply()
		n.wantHidden(metadata, n.prices, "ac")
		n.expect(metadata, "prices/a prices/c").apply()
		n.wantHidden(metadata, n.prices, "")
	})
}

func TestRetryIncludesTheEarlierRemovals(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.prices, "a")
		n.add(n.pages, "a")
		n.expect(metadata, "prices/a").finish(errs.ErrUnknownOutcome)
		n.wantHidden(metadata, n.prices, "a")
		n.expect(metadata, "prices/a pages/a").apply()
		n.wantPending(0, 0)
	})
}

func TestTimeoutOfAttemptsDoublesUpToTheCachesTimeout(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.prices, "a")
		for _, want := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, timeout, timeout} {
			op := n.expect(metadata, "prices/a")
			deadline, _ := op.ctx.Deadline()
			if got := time.Until(deadline); got != want {
				t.Fatalf("the timeout is %v, want %v", got, want)
			}
			<-op.ctx.Done()
		}
		n.wantHidden(metadata, n.prices, "a")
	})
}

func TestSlowAttemptDoesNotHoldBackLaterRemovals(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.prices, "a")
		for range 3 {
			n.next(metadata).finish(errs.ErrTimeout)
		}
		slow := n.expect(metadata, "prices/a")
		want := "prices/a"
		for _, key := range []string{"a", "b", "c"} {
			n.add(n.pages, key)
			want += " pages/" + key
			time.Sleep(invalidation.MaxWait / 2)
			if ops := n.operations(metadata); len(ops) != 2 || ops[0] != slow || ops[1].String() != want {
				t.Fatalf("in flight are %q, want the slow attempt and %q", ops, want)
			}
		}
		slow.apply()
		n.wantHidden(metadata, n.prices, "")
		n.wantHidden(metadata, n.pages, "abc")
	})
}

func TestRejectionDropsOnlyTheKeysOfItsMap(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.addTags(1)
		rejected := n.add(n.prices, "a")
		n.add(n.pages, "a")
		n.expect(metadata, "#1").apply()
		n.expect(metadata, "prices/a pages/a").finish(&invalidation.Rejection{Map: n.prices, Err: errs.ErrMapMismatch})
		n.wantHidden(metadata, n.prices, "")
		n.expect(metadata, "pages/a").apply()
		if applied, err := await(t, rejected); applied || !errors.Is(err, errs.ErrMapMismatch) {
			t.Errorf("Await() = %v, %v; want ErrMapMismatch", applied, err)
		}
		if n.hasLogged("invalidations_dropped") {
			t.Error("the error was logged although a caller received it")
		}
	})
}

func TestRejectionIsLoggedIfNoCallerIsLeft(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.startOutage(metadata)
		_, _ = await(t, n.add(n.prices, "a"))
		n.next(metadata).finish(&invalidation.Rejection{Map: n.prices, Err: errs.ErrMapMismatch})
		if !n.hasLogged("invalidations_dropped") {
			t.Error("the keys were dropped silently")
		}
	})
}

func TestKeyThatIsAddedDuringTheRemovalOfItsMapOutlivesIt(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.addAll(n.prices)
		n.add(n.prices, "a")
		n.wantHidden(metadata, n.prices, "abcd")
		n.expect(metadata, "prices/*").apply()
		n.wantHidden(metadata, n.prices, "a")
		n.expect(metadata, "prices/a").apply()
	})
}
