package checkin

import (
	"context"
	"sync/atomic"
	"testing"
	"time"
)

// A fakePartition has a leader that was last reachable silence ago.
type fakePartition struct {
	silence  time.Duration
	hangs    atomic.Bool
	catchUps atomic.Int64
}

func (p *fakePartition) UpdateContact() time.Time { return time.Now().Add(-p.silence) }

func (p *fakePartition) CatchUp(ctx context.Context) error {
	p.catchUps.Add(1)
	if p.hangs.Load() {
		<-ctx.Done()
	}
	return ctx.Err()
}

func newWatermarks(t *testing.T, n *fakeNode) *Watermarks {
	return &Watermarks{Node: n, Closing: t.Context(), Go: func(f func()) bool {
		go f()
		return true
	}}
}

func TestOnlyAPartitionThatCannotCatchUpFallsBehind(t *testing.T) {
	run(t, func(t *testing.T, n *fakeNode, _ *Client) {
		ws := newWatermarks(t, n)
		var healthy, lagging, unused fakePartition
		lagging.hangs.Store(true)
		ws.Of(&unused)
		n.wantAge(ws.Of(&healthy).Through(), 0)
		n.wantAge(ws.Of(&lagging).Through(), 0)
		advance(time.Minute)
		n.wantAge(ws.Of(&lagging).Through(), time.Minute)
		if behind := time.Duration(n.Coverage().Through - ws.Of(&healthy).Through()); behind > 2*interval {
			t.Errorf("the healthy partition is %v behind the check-ins", behind)
		}
		if unused.catchUps.Load() > 0 || healthy.catchUps.Load() > 13 {
			t.Errorf("%d and %d reads, want none and one per interval", unused.catchUps.Load(), healthy.catchUps.Load())
		}
		lagging.hangs.Store(false)
		advance(interval + 2*tick)
		n.wantAge(ws.Of(&lagging).Through(), 2*tick)
	})
}

func TestFirstReadInAClusterTrustsTheLastContact(t *testing.T) {
	run(t, func(t *testing.T, n *fakeNode, _ *Client) {
		p := &fakePartition{silence: time.Minute}
		w := newWatermarks(t, n).Of(p)
		n.wantAge(w.Through(), time.Minute)
		advance(0)
		n.wantAge(w.Through(), 0)
		n.locked(func() { n.cluster++ }) // whose time is another
		n.wantAge(w.Through(), time.Minute)
	})
}
