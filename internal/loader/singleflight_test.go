package loader

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
)

// flightsTest has callers of one key.
type flightsTest struct {
	*testing.T
	*Group
}

var caller = context.Background()

func (f flightsTest) join(changed, now uint64) (*seat, bool) {
	f.Helper()
	b := &boarding{flightKey: flightKey{key: "k"}, changed: changed, now: now}
	if err := f.board(caller, []*boarding{b}, false, false, noWork); err != nil {
		f.Fatal(err)
	}
	return b.seat, b.first
}

func noWork(*flight) func() { return func() {} }

func inBubble(t *testing.T, test func(flightsTest)) {
	synctest.Test(t, func(t *testing.T) {
		test(flightsTest{t, NewGroup(kv.NewStore(nil).Background, time.Second)})
	})
}

// The last caller leaves while a new one arrives. There are two orders, and the new caller never
// gets a load whose context has ended.
func TestCallerArrivesWhileTheLastOneLeaves(t *testing.T) {
	inBubble(t, func(f flightsTest) {
		old, _ := f.join(0, 0)
		same, first := f.join(0, 0) // arrives before
		f.leave(caller, &boarding{seat: old})
		if same != old || first || same.flight.ctx.Err() != nil {
			t.Errorf("the new caller has another load: %v, error of its context: %v", first, same.flight.ctx.Err())
		}
		f.leave(caller, &boarding{seat: same})
		if old.flight.ctx.Err() == nil {
			t.Error("no caller waits, and the load goes on")
		}
		next, first := f.join(0, 0) // arrives after
		if next == old || !first || next.flight.ctx.Err() != nil {
			t.Errorf("the new caller has the canceled load, error of its context: %v", next.flight.ctx.Err())
		}
		f.loaded(old, "late")
		f.release(old) // the canceled load returns late
		if same, first := f.join(0, 0); same != next || first {
			t.Error("the end of the old load has ended the new one")
		}
	})
}

func TestCallerDoesNotJoinAnOldLoad(t *testing.T) {
	inBubble(t, func(f flightsTest) {
		old, _ := f.join(3, 7)
		if _, first := f.join(7, 8); first {
			t.Error("the key has not changed since the load began, and a caller began another one")
		}
		changed, first := f.join(8, 8)
		if !first || old.flight.ctx.Err() != nil {
			t.Errorf("after a change: new load %v, error of the old context: %v", first, old.flight.ctx.Err())
		}
		time.Sleep(f.timeout)
		if hangs, first := f.join(8, 8); !first || hangs == changed {
			t.Error("a caller has joined a load that may hang")
		}
	})
}

// The value is loaded, and is being stored. A caller whose time is up returns it, and the next
// caller gets it as well.
func TestLoadedValueIsNotLostWhileItIsStored(t *testing.T) {
	inBubble(t, func(f flightsTest) {
		fl, _ := f.join(0, 0)
		f.loaded(fl, "value")
		impatient, cancel := context.WithCancel(caller)
		cancel()
		if v := f.wait(impatient, fl); v != "value" {
			t.Errorf("an impatient caller got %v", v)
		}
		f.leave(caller, &boarding{seat: fl})
		if same, first := f.join(0, 0); same != fl || first {
			t.Error("the next caller began another load")
		}
	})
}

func TestLateStoresAreBounded(t *testing.T) {
	inBubble(t, func(f flightsTest) {
		canceled := 0
		var stops []func()
		for range maxLateStores + 5 {
			fl, _ := f.join(0, 0)
			f.loaded(fl, "value")
			stops = append(stops, f.releaseLate([]*seat{fl}, func() { canceled++ }))
			time.Sleep(maxStoreWait)
			synctest.Wait()
			select {
			case <-fl.done:
			default:
				t.Fatalf("callers still wait after %v", maxStoreWait)
			}
		}
		if canceled != 5 {
			t.Errorf("%d of %d stores were canceled, want 5", canceled, len(stops))
		}
		for _, stop := range stops {
			stop()
		}
		if n := f.late.Load(); n != 0 {
			t.Errorf("%d stores are counted after their end", n)
		}
	})
}

func TestClosedCacheBeginsNoLoad(t *testing.T) {
	inBubble(t, func(f flightsTest) {
		f.End()
		if err := f.board(caller, []*boarding{{}}, false, false, noWork); !errors.Is(err, errs.ErrClosed) {
			t.Errorf("got error %v", err)
		}
	})
}
