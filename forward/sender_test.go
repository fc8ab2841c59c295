package forward

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/testutil/rpctest"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// follower is a node that forwards its operations to a remote leader.
type follower struct {
	*queueTest
	rpctest.Net
	self, leader *rpctest.Node

	mu  sync.Mutex // guards got
	got []command.Batch
}

// newFollower returns a follower whose leader calls decide for each batch, and rejects the batch unless
// the result is 0.
func newFollower(t *testing.T, decide func(command.Batch) command.Rejection) *follower {
	f := &follower{queueTest: newQueueTest(t)}
	f.self, f.leader = f.Add(t, "a"), f.Add(t, "b")
	f.leader.HandleLarge(0, rpc.KindForward, func(req *rpc.Incoming, _ bool) bool {
		Receive(req, func(b command.Batch, reject func(command.Rejection)) {
			f.mu.Lock()
			f.got = append(f.got, b)
			f.mu.Unlock()
			if reason := decide(b); reason != 0 {
				reject(reason)
			}
		})
		return true
	}, rpc.LargePolicy{Limit: MaxRequest, Admit: func(*rpc.Incoming, bool) (bool, bool) { return true, false }})
	ctx, cancel := context.WithCancel(context.Background())
	sender := NewSender(f.Queue, func() (Leader, bool) {
		return Leader{Addr: "b", Incarnation: f.leader.Incarnation, Origin: f}, true
	}, nil)
	var running sync.WaitGroup
	running.Go(func() { sender.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return f
}

func (f *follower) OriginID() uint64                              { return uint64(f.self.Incarnation) }
func (f *follower) Leads(transport.Incarnation) bool              { return false }
func (f *follower) Submit(command.Batch, func(command.Rejection)) {}
func (f *follower) Pool(leader transport.Incarnation) (*rpc.Pool, rpc.Recipient) {
	return f.self.Pool, rpc.Recipient{Incarnation: leader, Kind: rpc.KindForward}
}

// take returns the batches that the leader has received since the last call.
func (f *follower) take() []command.Batch {
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	defer func() { f.got = nil }()
	return f.got
}

func TestLeaderGetsOperations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower(t, func(command.Batch) command.Rejection { return 0 })
		// The large value is fragmented.
		for _, value := range []string{"small", string(make([]byte, 3<<20))} {
			f.call(time.Minute, setOf(value), func(_ Outcome, err error) { f.checkError(err) })
			got := f.take()
			if len(got) != 1 || got[0].Origin != f.OriginID() || got[0].Check() != nil {
				t.Fatalf("the leader got %d batches, want one valid batch with the follower's origin ID", len(got))
			}
			f.apply(got[0], command.Applied)
			f.calls.Wait()
		}
	})
}

func TestRejectedBatchIsResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		left := 3
		f := newFollower(t, func(command.Batch) command.Rejection {
			left--
			if left >= 0 {
				return command.NotLeader
			}
			return 0
		})
		for _, value := range []string{"small", string(make([]byte, 3<<20))} {
			left = 3
			f.call(time.Minute, setOf(value), func(_ Outcome, err error) { f.checkError(err) })
			time.Sleep(time.Second)
			got := f.take()
			if len(got) != 4 {
				t.Fatalf("the leader got the batch %d times, want 4", len(got))
			}
			f.apply(got[3], command.Applied)
			f.calls.Wait()
		}
	})
}

// localLeader is an Origin that is the leader, and passes its own batches to submit.
type localLeader struct {
	Origin
	submit func(command.Batch)
}

func (*localLeader) OriginID() uint64                                    { return 1 }
func (*localLeader) Leads(transport.Incarnation) bool                    { return true }
func (l *localLeader) Submit(b command.Batch, _ func(command.Rejection)) { l.submit(b) }

// After an outage, a partition elects this node before the metadata group has a leader again. The node
// applies its own batch, but is not allowed to return the results until the metadata group has one.
func TestWithheldBatchIsResentPromptly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, inContact := newQueueTest(t), time.Now().Add(300*time.Millisecond)
		self := &localLeader{submit: func(b command.Batch) {
			if time.Now().Before(inContact) {
				q.Withheld(b.First)
			} else {
				q.apply(b, command.Applied)
			}
		}}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		sender := NewSender(q.Queue, func() (Leader, bool) { return Leader{Origin: self}, true }, nil)
		running.Go(func() { sender.Run(ctx) })
		defer running.Wait()
		defer cancel()
		q.call(time.Minute, set, func(_ Outcome, err error) { q.checkError(err) })
		q.calls.Wait()
		if late := time.Since(inContact); late > maxBackoff {
			t.Errorf("the write returned %v after the node could acknowledge it, want at most maxBackoff", late)
		}
	})
}

// The leader logs the batch, and the connection breaks. The pool resends the batch, but the leader has been
// deposed and rejects it. The operation may be applied anyway.
func TestRejectedResendLeavesOutcomeUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reason command.Rejection
		f := newFollower(t, func(command.Batch) command.Rejection { return reason })
		f.call(time.Second, set, func(_ Outcome, err error) { f.checkError(err, errs.ErrUnknownOutcome) })
		if len(f.take()) != 1 {
			t.Fatal("the leader did not receive the batch")
		}
		reason = command.NotLeader
		f.Break()
		f.calls.Wait()
		if len(f.take()) == 0 {
			t.Error("the batch was not sent again")
		}
	})
}

// A large operation takes five seconds to reach the leader. The sender must not restart it.
func TestLargeOperationOnASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower(t, func(command.Batch) command.Rejection { return 0 })
		f.Rate = 1 << 20
		done := make(chan error, 1)
		f.call(time.Minute, setOf(string(make([]byte, 5<<20))), func(_ Outcome, err error) { done <- err })
		for {
			for _, b := range f.take() {
				f.apply(b, command.Applied)
			}
			select {
			case err := <-done:
				if err != nil {
					t.Error(err)
				}
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	})
}

// A small batch neither overtakes a large one, nor is it resent while it waits.
func TestBatchesStayInOrderBehindLargeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower(t, func(command.Batch) command.Rejection { return 0 })
		f.Rate = 100_000
		for _, value := range []string{string(make([]byte, 1<<20)), "small"} {
			f.call(time.Minute, setOf(value), func(_ Outcome, err error) { f.checkError(err) })
			time.Sleep(time.Second)
		}
		time.Sleep(20 * time.Second)
		got := f.take()
		if len(got) != 2 || got[0].First > got[1].First {
			t.Errorf("the leader got %d batches, want two in order", len(got))
		}
		for _, b := range got {
			f.apply(b, command.Applied)
		}
		f.calls.Wait()
	})
}

// If a node could send operations with another node's origin, that node's next operations would count as
// duplicates, and succeed without effect.
func TestLeaderRejectsForgedOrigin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower(t, func(command.Batch) command.Rejection { return 0 })
		batch := command.Batch{
			Origin:       f.OriginID() + 1,
			FirstPending: 1,
			First:        1,
			Count:        1,
			Ops:          command.AppendNoOp(nil),
		}
		_, err := f.self.Call(t.Context(), "b", rpc.Recipient{Kind: rpc.KindForward},
			rpc.Bytes(appendBatch(nil, &batch)))
		if !errors.As(err, new(*rpc.RejectedError)) || len(f.take()) > 0 {
			t.Errorf("got %v, want a rejection", err)
		}
	})
}

// All nodes depend on imdgo's internal maps, so only the leader writes to them.
func TestLeaderOnlyOperationIsNotForwarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower(t, func(command.Batch) command.Rejection { return 0 })
		if _, err := f.DoAsLeader(t.Context(), 10, setOf("v")); !errors.Is(err, errs.ErrNoLeader) || len(f.take()) > 0 {
			t.Errorf("DoAsLeader on a follower = %v, want ErrNoLeader and nothing sent", err)
		}
	})
}
