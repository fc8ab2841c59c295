package guard

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestContextEndsLikeItsSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		expiring, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		withDeadline, cancelFirst := context.WithCancel(expiring)
		withoutDeadline, cancelSecond := context.WithCancel(t.Context())
		guarded := make(map[context.Context]context.Context)
		for _, ctx := range []context.Context{context.Background(), expiring, withDeadline, withoutDeadline} {
			guarded[ctx] = Context(ctx)
		}
		for _, step := range []func(){synctest.Wait, cancelFirst, cancelSecond, func() { <-expiring.Done() }} {
			step()
			for ctx, g := range guarded {
				if g.Err() != ctx.Err() || Context(ctx).Err() != ctx.Err() {
					t.Errorf("%v: got errors %v and %v, want %v", ctx, g.Err(), Context(ctx).Err(), ctx.Err())
				}
			}
		}
	})
}

func TestContextWithoutDeadlineDoesNotAllocate(t *testing.T) {
	if n := testing.AllocsPerRun(10, func() { Context(t.Context()) }); n != 0 {
		t.Errorf("got %v allocations, want 0", n)
	}
}

func TestValueOfBrokenContextIsNil(t *testing.T) {
	type key struct{}
	if got := Value(context.WithValue(t.Context(), key{}, 1), key{}); got != 1 {
		t.Errorf("got %v, want 1", got)
	}
	var broken struct{ context.Context }
	if got := Value(broken, key{}); got != nil {
		t.Errorf("got %v from a broken context, want nil", got)
	}
}

// selfPanicking defeats the recovery of package fmt.
type selfPanicking struct{}

func (e selfPanicking) Error() string { panic(e) }

func TestError(t *testing.T) {
	var nilPointer *fs.PathError
	for _, test := range []struct {
		err     error
		text    string
		matches bool
	}{
		{&fs.PathError{Op: "open", Path: "f", Err: fs.ErrExist}, "open f: file already exists", true},
		{nilPointer, "error of type *fs.PathError panicked", false},
		{fmt.Errorf("wrapped: %w", nilPointer), "wrapped: <nil>", false},
		{selfPanicking{}, "unprintable guard.selfPanicking", false},
	} {
		err := Error(test.err)
		is := errors.Is(err, fs.ErrExist)
		as := errors.As(err, new(*fs.PathError))
		if !strings.Contains(err.Error(), test.text) || is != test.matches || as != test.matches {
			t.Errorf("got %q, Is %v, As %v, want %q and %v", err, is, as, test.text, test.matches)
		}
	}
}
