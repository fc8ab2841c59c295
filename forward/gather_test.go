package forward

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

func TestCallersOnTheLeaderStayInOneBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newQueueTest(t)
		for range minGatherCallers {
			b.call(time.Minute, set, func(Outcome, error) { ignore(b.Do(t.Context(), 10, set)) })
		}
		first := b.takeBatch()
		b.call(time.Minute, set, ignore)
		b.expectNoBatch()
		b.apply(first, command.Applied)
		second := b.takeBatch()
		if second.Count != minGatherCallers+1 {
			t.Errorf("the second batch has %d operations, want %d", second.Count, minGatherCallers+1)
		}
		b.apply(second, command.Applied)
		b.calls.Wait()
	})
}

func TestBatchWaitsOnlyOnTheLeaderAndBehindManyCallers(t *testing.T) {
	for name, c := range map[string]struct {
		callers int
		stream  *rpc.Stream
		elapsed time.Duration
	}{
		"few callers":  {callers: minGatherCallers - 1},
		"a follower":   {callers: minGatherCallers, stream: new(rpc.Stream)},
		"a slow batch": {callers: minGatherCallers, elapsed: maxBackoff},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newQueueTest(t)
				b.conn.stream = c.stream
				for range c.callers {
					b.call(time.Minute, set, ignore)
				}
				b.takeBatch()
				time.Sleep(c.elapsed)
				b.call(time.Minute, set, ignore)
				b.takeBatch()
				b.mu.Lock()
				b.conn.stream = nil // the fake stream cannot cancel a request
				b.mu.Unlock()
				b.calls.Wait() // they time out
			})
		})
	}
}

func TestGathererGivesUpOnCallersThatAreNotScheduled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g gatherer
		completed := &batch{waiters: minGatherCallers}
		g.expect(completed)
		for range minGatherCallers - 1 {
			if completed.resumption.resume() {
				t.Fatal("a caller was reported as the last, although one is missing")
			}
		}
		if d := g.delay(); d != maxGatherDelay {
			t.Errorf("got a delay of %v, want %v", d, maxGatherDelay)
		}
		time.Sleep(maxGatherDelay)
		if d := g.delay(); d != 0 {
			t.Errorf("got a delay of %v after the limit, want none", d)
		}
	})
}
