package integration

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

func TestAuthoritativeRefusesADurationWithoutUnit(t *testing.T) {
	t.Parallel()
	c := newSingleNode(t, imdgo.WithDefaultTTL(3600))
	refused := map[string][]imdgo.MapOption{
		"TTL(3600) is 3.6µs":      {imdgo.TTL(3600)},
		"TTL(2592000) is 2.592ms": {imdgo.TTL(30 * 24 * 3600)},
		"TTL(86400000) is 86.4ms": {imdgo.TTL(24 * 3600 * 1000)},
		"MaxIdle(1800) is 1.8µs":  {imdgo.MaxIdle(1800)},
		"WithDefaultTTL(3600)":    nil,
	}
	for text, opts := range refused {
		_, err := imdgo.OpenMap[string, int](c, "sessions", append(opts, imdgo.Authoritative())...)
		wantErr(t, err, imdgo.ErrInvalid)
		wantErrText(t, err, text)
		wantErrText(t, err, "multiply it by a unit")
		open[string, int](t, c, "rows", opts...) // those can be reloaded
	}
	hourly := imdgo.TTLFunc(func(string, int) time.Duration { return time.Hour })
	for _, opt := range []imdgo.MapOption{imdgo.TTL(0), imdgo.TTL(time.Millisecond), imdgo.TTL(time.Second / 3),
		imdgo.MaxIdle(time.Hour), hourly} {
		open[string, int](t, c, "sessions", opt, imdgo.Authoritative())
	}
}
