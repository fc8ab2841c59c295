package errs

import (
	"context"
	"testing"
)

func TestText(t *testing.T) {
	for want, err := range map[string]error{
		`opening map "m": imdgo: full`:              Wrap("opening", "m", ErrFull),
		`setting entry in map "m": imdgo: full`:     Wrap("setting entry", "m", ErrFull),
		`closing: imdgo: full`:                      Wrap("closing", "", ErrFull),
		`imdgo: context canceled`:                   WithCause(ErrTimeout, context.Canceled),
		`imdgo: no leader: context canceled`:        WithCause(ErrNoLeader, context.Canceled),
		`imdgo: timeout: context deadline exceeded`: WithCause(ErrTimeout, context.DeadlineExceeded),
	} {
		if err.Error() != want {
			t.Errorf("got %q, want %q", err, want)
		}
	}
}
