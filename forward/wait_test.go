package forward

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

func TestDeferredLargeOperationLeavesASlowLinkMostlyIdle(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		name       string
		size       int
		took, want time.Duration
	}{
		{"small", 1000, 500 * ms, 8 * ms},
		{"large on a fast link", 1 << 20, ms, 8 * ms},
		{"large on a slow link", 1 << 20, 500 * ms, time.Second},
		{"large after an election", 1 << 20, time.Minute, maxPacedBackoff},
	} {
		if got := deferBackoff(8*ms, test.size, test.took); got != test.want {
			t.Errorf("%s: backoff is %v, want %v", test.name, got, test.want)
		}
	}
}

func TestLargeOperationsWaitBeforeTheyAreEncoded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const large = 3 * maxLargeWeight
		b := newQueueTest(t)
		var encoded atomic.Int64
		start := func(ctx context.Context, size int, wantErrs ...error) {
			b.calls.Go(func() {
				_, err := b.Do(ctx, size, func(dst []byte, timeout uint64) []byte {
					encoded.Add(1)
					return set(dst, timeout)
				})
				b.checkError(err, wantErrs...)
			})
			synctest.Wait()
		}
		wantEncoded := func(what string, want int64) {
			t.Helper()
			if got := encoded.Swap(0); got != want {
				t.Errorf("%s: %d operations were encoded, want %d", what, got, want)
			}
		}

		for range maxInFlight + 2 {
			start(t.Context(), large, errs.ErrClosed)
		}
		wantEncoded("a burst", maxInFlight)
		if n := b.Waiting(); n != maxInFlight+2 {
			t.Errorf("Waiting() = %d, want all %d calls", n, maxInFlight+2)
		}
		start(t.Context(), minLargeBytes-1, errs.ErrClosed)
		start(WithOptional(t.Context(), true), large, errs.ErrClosed)
		wantEncoded("a small and an optional one", 2)

		ctx, cancel := timeoutContext(time.Second)
		defer cancel()
		start(ctx, large, errs.ErrNoLeader, context.DeadlineExceeded)
		time.Sleep(2 * time.Second)
		wantEncoded("one that timed out", 0)

		b.apply(b.takeBatch(), command.Deferred)
		wantEncoded("after a deferral", 1)
		b.Close(errs.ErrClosed, errs.ErrClosed)
		b.calls.Wait()
	})
}
