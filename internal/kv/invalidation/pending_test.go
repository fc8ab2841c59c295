package invalidation_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
)

func TestKeyIsPendingUntilItsRemovalIsApplied(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.add("a", "b")
		r.wantHidden("a", "b")
		op := r.expect("a", "b")
		r.wantHidden("a", "b")
		op.apply()
		r.wantHidden()
		if r.set.IsActive() {
			t.Error("the empty set is still active, which slows down every read")
		}
	})
}

func TestKeyThatIsAddedDuringAnAttemptIsRemovedAgain(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.add("a", "b")
		first := r.expect("a", "b")
		r.add("a", "c")
		first.apply()
		r.wantHidden("a", "c")
		r.expect("a", "c").apply()
		r.wantHidden()
	})
}

func TestFailedAttemptIsRetriedWithTheRemainingKeys(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.add("a", "b")
		r.expect("a", "b").finish(errs.ErrUnknownOutcome, "a")
		r.wantHidden("b")
		r.expect("b").apply()
		r.wantHidden()
	})
}

func TestTimeoutOfAttemptsDoublesUpToTheCachesTimeout(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.add("a")
		for _, want := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, timeout, timeout} {
			deadline, _ := r.expect("a").ctx.Deadline()
			if got := time.Until(deadline); got != want {
				t.Fatalf("the timeout is %v, want %v", got, want)
			}
		}
		r.wantHidden("a")
	})
}

func TestRejectedKeysAreDropped(t *testing.T) {
	for _, rejection := range []error{errs.ErrMapMismatch, errs.ErrInvalid} {
		run(t, func(t *testing.T, n *node) {
			r := n.newRemover()
			tickets := r.add("a")
			r.expect("a").finish(rejection)
			r.wantHidden()
			applied, err := invalidation.AwaitAll(t.Context(), tickets)
			if applied || !errors.Is(err, rejection) {
				t.Errorf("AwaitAll() = %v, %v; want %v", applied, err, rejection)
			}
			if n.hasLogged("invalidations_dropped") {
				t.Error("the error was logged although a caller received it")
			}
		})
	}
}

func TestRejectionIsLoggedIfNoCallerIsLeft(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		_, _ = invalidation.AwaitAll(t.Context(), r.add("a")) // times out
		time.Sleep(time.Millisecond)                          // and so does the first attempt
		r.expect("a").finish(errs.ErrMapMismatch)
		if !n.hasLogged("invalidations_dropped") {
			t.Error("the keys were dropped silently")
		}
	})
}

func TestClearReplacesKeysThatAreTooLargeToSend(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		r.add("a")
		r.expect("a").finish(errs.ErrTooLarge)
		r.wantHidden("a", "b", "c", "d")
		r.expect().apply()
		r.wantHidden()
	})
}

func TestKeyThatIsAddedDuringAClearOutlivesIt(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		n.Requeue(r, []invalidation.Position{whole}, nil)
		op := r.expect()
		r.add("a")
		op.apply()
		r.wantHidden("a")
		r.expect("a").apply()
	})
}

func TestFailingQueueRepeatsItsClearForALaterKey(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		r := n.newRemover()
		n.Requeue(r, []invalidation.Position{whole}, nil)
		r.expect().finish(errs.ErrNoLeader)
		op := r.expect()
		r.add("a")
		op.apply()
		r.wantHidden("a", "b", "c", "d")
		r.expect().apply()
		r.wantHidden()
	})
}

func TestManyKeysAreSentInSeveralOperations(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		var keys []string
		for i := range 5000 {
			keys = append(keys, fmt.Sprint(i))
		}
		r := n.newRemover()
		r.add(keys...)
		var sizes []int
		for r.set.IsActive() {
			op := r.next()
			sizes = append(sizes, len(op.keys))
			op.apply()
		}
		if want := []int{4096, 904}; !slices.Equal(sizes, want) {
			t.Errorf("the operations have %v keys, want %v", sizes, want)
		}
	})
}
