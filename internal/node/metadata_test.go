package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

func TestAwaitTimeWaitsForTheFirstTimestamp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timestamp = 1000
		c := &clock.Clock{Source: clock.System{}}
		n := &Node{metadata: &group.Group{Clock: c}}
		time.AfterFunc(3*time.Second, func() { c.Observe(timestamp) })

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if now, isKnown := n.AwaitTime(ctx); isKnown {
			t.Errorf("AwaitTime before the timestamp = %d, true; want false", now)
		}
		if now, isKnown := n.AwaitTime(t.Context()); now < timestamp || !isKnown {
			t.Errorf("AwaitTime = %d, %v; want at least %d, true", now, isKnown, timestamp)
		}
	})
}
