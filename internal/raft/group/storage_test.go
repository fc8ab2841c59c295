package group

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// panickingLog is a log whose GetLog panics while it is armed.
type panickingLog struct {
	logStore
	armed atomic.Bool
}

func (l *panickingLog) GetLog(index uint64, entry *raft.Log) error {
	if l.armed.Load() {
		panic("planted")
	}
	return l.logStore.GetLog(index, entry)
}

// stopAfterPanic checks that the panic was reported, and that Raft shuts down without a timeout.
func (l *testLeader) stopAfterPanic() {
	l.t.Helper()
	if !l.panicked.Load() {
		l.t.Error("the panic was not reported")
	}
	start := time.Now()
	shutDown := false
	l.group.takeReplica().stop(func() { shutDown = true }, false)
	if !shutDown {
		l.t.Error("Raft did not shut down")
	}
	if took := time.Since(start); took >= shutdownTimeout {
		l.t.Errorf("stopping took %v", took)
	}
}

func TestLeaderSendsNothingAfterItsLogPanics(t *testing.T) {
	withLeader(t, func(t *testing.T, l *testLeader) {
		l.log.armed.Store(true)
		l.Leadership.triggerReplication()
		time.Sleep(time.Second)
		if n := l.b.placeholders.Load() + l.c.placeholders.Load(); n > 0 {
			t.Errorf("the followers received %d placeholders, want none", n)
		}
		l.stopAfterPanic()
	})
}

// The files of an incomplete replica are deleted, and a partition that has too few others is reset.
func TestReplicaIsNotIncompleteAfterItsLogPanics(t *testing.T) {
	withLeader(t, func(t *testing.T, l *testLeader) {
		l.log.armed.Store(true)
		l.Leadership.triggerReplication()
		time.Sleep(time.Second)
		l.stopAfterPanic()
		if report, err := l.report(); err == nil {
			t.Errorf("report = %+v, want an error", report)
		}
		if err := l.applyThrough(l.LastPosition()); err == nil || IsIncomplete(err) {
			t.Errorf("applyThrough = %v, want the panic", err)
		}
	})
}

// The follower's log panics when Raft reads a committed entry to apply it, or an entry that a leader sends again.
func TestFollowerChangesNothingAfterItsLogPanics(t *testing.T) {
	for name, resend := range map[string]bool{"commit": false, "resend": true} {
		t.Run(name, func(t *testing.T) {
			withLeader(t, func(t *testing.T, l *testLeader) {
				p := l.Progress()
				send := func(req *raft.AppendEntriesRequest) error {
					req.Term = p.Term + 1
					var resp raft.AppendEntriesResponse
					return l.b.rpc.AppendEntries(l.ID().RaftID(), l.ID().RaftAddress(), req, &resp)
				}
				entries := []*raft.Log{
					{Index: p.Last + 1, Term: p.Term + 1, Type: raft.LogBarrier},
					{Index: p.Last + 2, Term: p.Term + 1, Type: raft.LogBarrier},
				}
				first := &raft.AppendEntriesRequest{PrevLogEntry: p.Last, PrevLogTerm: p.Term, Entries: entries}
				if err := send(first); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				req := &raft.AppendEntriesRequest{PrevLogEntry: p.Last + 2, PrevLogTerm: p.Term + 1}
				req.LeaderCommitIndex = p.Last + 2
				if resend {
					req = &raft.AppendEntriesRequest{PrevLogEntry: p.Last, PrevLogTerm: p.Term, Entries: entries[:1]}
				}
				l.log.armed.Store(true)
				if err := send(req); err == nil {
					t.Error("the follower responded after the panic")
				}
				synctest.Wait()
				if last, _ := l.Replica.log.LastIndex(); last != p.Last+2 || l.HasState() {
					t.Errorf("the log ends at %d, HasState = %t; want %d, false", last, l.HasState(), p.Last+2)
				}
				l.stopAfterPanic()
			})
		})
	}
}
