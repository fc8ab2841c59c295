package wait_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/wait"
)

func TestLockWaitsForTheHolderUntilItsContextIsDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m wait.Mutex
		if err := m.Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		time.AfterFunc(time.Minute, m.Unlock)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := m.Lock(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Lock with a deadline = %v, want %v", err, context.DeadlineExceeded)
		}
		if err := m.Lock(t.Context()); err != nil || time.Since(start) != time.Minute {
			t.Errorf("Lock = %v after %v, want nil after a minute", err, time.Since(start))
		}
	})
}
