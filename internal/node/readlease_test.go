package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// A pausedSource is the system's clock as a process sees it right after a pause, before any timer has fired.
type pausedSource struct {
	clock.System
	pause    time.Duration
	readings int
}

func (s *pausedSource) Elapsed() time.Duration {
	s.readings++
	return s.System.Elapsed() + s.pause
}

func TestReadLeaseAfterAPause(t *testing.T) {
	for name, test := range map[string]struct {
		bound, age, pause     time.Duration
		isCurrent, readsClock bool
	}{
		"within the bound":          {time.Minute, 0, 3 * time.Second, true, true},
		"beyond the shortest bound": {time.Second, 0, 3 * time.Second, false, true},
		"beyond a minute":           {time.Minute, 0, 61 * time.Second, false, true},
		"early in a longer lease":   {61 * time.Second, 15 * time.Second, 3 * time.Second, true, false},
		"late in a longer lease":    {61 * time.Second, 59 * time.Second, 3 * time.Second, false, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			metadata := &group.Group{State: fsm.New(nil), Clock: clock.New(clock.System{}, clock.Hooks{})}
			source := new(pausedSource)
			r := &Reads{metadata: metadata, clock: source}
			r.freshness.advance(Moment{At: time.Now(), Elapsed: source.Elapsed() - test.age}, r.Resets())
			for range 4096 {
				metadata.Clock.CoarseElapsed() // starts the coarse clock
			}

			*source = pausedSource{pause: test.pause}
			if got := r.IsCurrent(test.bound); got != test.isCurrent {
				t.Errorf("%s: IsCurrent = %t, want %t", name, got, test.isCurrent)
			}
			if got := source.readings > 0; got != test.readsClock {
				t.Errorf("%s: read the system clock: %t, want %t", name, got, test.readsClock)
			}
		})
	}
}
