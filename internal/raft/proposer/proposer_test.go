package proposer

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// dueAt is a state whose next entry expires at the given time, or never if that is 0.
type dueAt struct {
	State
	at int64
}

func (d dueAt) NextDue() (int64, bool) { return d.at, d.at != 0 }

// frozenSource is a clock source that does not advance.
type frozenSource struct{}

func (frozenSource) Now() time.Time         { return time.Time{} }
func (frozenSource) Elapsed() time.Duration { return time.Minute }

func TestIdleLeaderSleepsUntilNextExpiryOrTimestamp(t *testing.T) {
	now := int64(time.Hour)
	clock := clock.New(frozenSource{}, clock.Hooks{})
	clock.Start(now)
	const late = time.Millisecond // a timer that fires early would find no expired entry
	for name, c := range map[string]struct {
		due, stamp int64
		want       time.Duration
	}{
		"no entry has an expiry":                    {0, now, time.Hour},
		"an entry expires soon":                     {now + 1e8, now, 100*time.Millisecond + late},
		"an expired entry is still there":           {now - 1, now, minExpiryInterval},
		"a timestamp is due before the next expiry": {now + 1e12, now - 6e8, 400*time.Millisecond + late},
		"a timestamp is due now":                    {now + 1e12, now - TimestampInterval, minExpiryInterval},
		"the last timestamp is ahead of the clock":  {now + 1e12, now + 1e11, time.Second + late},
		"maximum expiry":                            {1<<63 - 1, now, time.Second + late},
	} {
		p := New(Config{State: dueAt{at: c.due}, Role: new(fakeNode), Clock: clock})
		l := leadership{Proposer: p, lastTimestamp: c.stamp}
		if got := l.untilDue(); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// A leader discards a limit that was proposed before its term. It may be the small budget of a node that
// has since left the cluster.
func TestLimitFromEarlierTermIsDropped(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var p *Proposer
	prepared := false
	n := &fakeNode{
		prepare: func() bool {
			prepared = true
			if left := p.pendingLimit.Load(); left != nil {
				t.Errorf("limit %v from a previous term is still pending, want nil", left)
			}
			cancel()
			return true
		},
	}
	p = n.newProposer(nil)
	p.ProposeLimit(command.Budget{Member: "removed member", Bytes: 1000})
	p.leadOnce(ctx, n)
	if !prepared {
		t.Error("Prepare was not called")
	}
}

// All nodes restart from disk, and the first leader loses its quorum before it has determined the time. A
// timestamp would set its clock to the time of the last log entry. The next leader would adopt that time,
// which would extend every TTL by the downtime.
func TestUnpreparedLeaderAssignsNoTimestamp(t *testing.T) {
	n := &fakeNode{
		prepare: func() bool { return false },
		apply:   func([]byte) error { return raft.ErrNotLeader },
	}
	n.newProposer(expiredState{}).leadOnce(t.Context(), n)
	if n.clock.Known() {
		t.Errorf("the clock is at %d, want it to be unknown", n.clock.Now())
	}
}

// expiredState is a state with an expired entry that is never removed.
type expiredState struct{ State }

func (expiredState) Clock() int64                       { return 1 }
func (expiredState) Due(int64) bool                     { return true }
func (expiredState) AddVictims(*command.Victims, int64) {}

// Raft rejects the removal of an expired entry because of a leadership transfer. The leader must back off
// before it retries.
func TestLeaderBacksOffAfterRejectedBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		attempts := 0
		n := &fakeNode{
			apply: func([]byte) error {
				attempts++
				if attempts == 1000 {
					cancel() // a leader that never sleeps would keep the fake clock from advancing
				}
				return raft.ErrLeadershipTransferInProgress
			},
		}
		p := n.newProposer(expiredState{})
		p.leadOnce(ctx, n)
		if attempts > 200 {
			t.Errorf("got %d attempts within a second, want at most 200", attempts)
		}
	})
}

// idleState is a state in which nothing is due.
type idleState struct{ expiredState }

func (idleState) Due(int64) bool { return false }

// Operations that arrive while a new leader applies the entries of previous terms go into its first batch,
// since their callers already waited for the election.
func TestOperationsQueueWhileNewLeaderCatchesUp(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var p *Proposer
	logged := false
	submit := func() {
		p.Submit(command.Batch{First: 1, Count: 1, Ops: command.AppendNoOp(nil)}, func(reason command.Rejection) {
			t.Errorf("unexpected rejection: %v", reason)
		})
	}
	n := &fakeNode{
		accepting: submit,
		catchUp:   submit,
		apply: func([]byte) error {
			if left, _ := p.dequeueBatch(); len(left) > 0 {
				t.Errorf("%d of two submissions are still queued, want both in the first log entry", len(left))
			}
			logged = true
			cancel()
			return nil
		},
	}
	p = n.newProposer(idleState{})
	p.leadOnce(ctx, n)
	if !logged {
		t.Error("no entry was logged")
	}
}

// A log entry with a negative budget would stop all replicas, and would do so again after a restart.
func TestNegativeBudgetIsNotLogged(t *testing.T) {
	d := command.Decisions{Expire: 1, Limit: command.Budget{Member: "a", Bytes: -1}}
	if err := fsm.New(nil).Apply(1, encode(nil, 1, 1, &d)); err != nil {
		t.Error(err)
	}
}

// The current limit is small, and a batch with a larger one is in flight when a node with a small budget
// tries to join. The node must wait until the small limit is restored.
func TestLimitIsProposedUntilApplied(t *testing.T) {
	state := fsm.New(nil)
	p := New(Config{Trigger: NewTrigger(), State: state.Planner})
	apply := func(limit command.Budget) {
		if err := state.Apply(state.Index()+1, encode(nil, 1, 1, &command.Decisions{Limit: limit})); err != nil {
			t.Fatal(err)
		}
	}
	small := command.Budget{Member: "a", Bytes: 1000}
	apply(small)
	p.ProposeLimit(command.Budget{Member: "b", Bytes: 2000})
	inFlight := p.nextLimit()
	p.ProposeLimit(small)
	apply(inFlight)
	for range 2 { // Raft rejects the first batch
		if p.IsLimitSettled() || p.nextLimit() != small {
			t.Fatal("the small limit is not proposed")
		}
	}
	apply(small)
	if p.nextLimit().Bytes != 0 || !p.IsLimitSettled() {
		t.Error("the limit is still proposed after it was applied")
	}
}

func TestCommitNoticeIsDelayedOnlyAfterManyOperations(t *testing.T) {
	for ops, wantImmediate := range map[int]int32{manyOps - 1: 1, manyOps: 0} {
		synctest.Test(t, func(t *testing.T) {
			n := &fakeNode{apply: func([]byte) error { return nil }}
			p := n.newProposer(new(backlog))
			go p.leadOnce(t.Context(), n)
			synctest.Wait()
			n.notices.Store(0)
			p.Submit(command.Batch{First: 1, Count: ops, Ops: bytes.Repeat(command.AppendNoOp(nil), ops)},
				func(reason command.Rejection) { t.Errorf("unexpected rejection: %v", reason) })
			synctest.Wait()
			immediate := n.notices.Load()
			time.Sleep(busyNoticeDelay)
			synctest.Wait()
			if total := n.notices.Load(); immediate != wantImmediate || total != 1 {
				t.Errorf("%d operations: got %d immediate notices and %d in total, want %d and 1",
					ops, immediate, total, wantImmediate)
			}
		})
	}
}
