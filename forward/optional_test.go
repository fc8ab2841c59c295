package forward

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// callOptional submits an optional operation, and checks its error.
func (b *queueTest) callOptional(want error) {
	b.calls.Go(func() {
		if _, err := b.Do(WithOptional(b.Context(), true), 10, set); !errors.Is(err, want) {
			b.Errorf("got error %v, want %v", err, want)
		}
	})
	synctest.Wait()
}

func TestAlternatingClassesShareTwoBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		for range 3 {
			b.call(time.Minute, set, ignore)
			b.callOptional(nil)
		}
		for i, optional := range []bool{false, true} {
			got := b.takeBatch()
			if first := uint64(1 + 3*i); got.Optional != optional || got.First != first || got.Count != 3 {
				t.Errorf("batch %d is %+v, want 3 operations from %d, optional: %v", i, got, first, optional)
			}
			b.apply(got, command.Applied)
		}
		b.calls.Wait()
	})
}

func TestHeldBatchesBlockNoWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		for range 2 * maxInFlight {
			b.callOptional(errs.ErrSkipped)
			b.takeBatch()
		}
		time.Sleep(2 * resendTimeout)
		for range 2 {
			b.call(time.Minute, set, ignore)
			got := b.takeBatch()
			if got.Optional {
				t.Fatal("an optional batch was resent")
			}
			b.apply(got, command.Applied)
			b.nextSeq += command.MaxWindow // as if that many writes had overtaken the held batches
		}
		b.calls.Wait()
	})
}
