package group

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/testutil/rpctest"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// fakeVoter grants every vote and acknowledges every entry. It never campaigns.
type fakeVoter struct {
	ID           transport.NodeID
	appendDelay  atomic.Int64  // in nanoseconds; heartbeats are not delayed
	nominations  atomic.Int32  // TimeoutNow requests
	placeholders atomic.Int32  // entries without a term
	lastIndex    atomic.Uint64 // of the acknowledged entries
	rpc          *raftrpc.Transport
}

func (v *fakeVoter) handle(ctx context.Context, rpc raft.RPC) {
	switch req := rpc.Command.(type) {
	case *raft.RequestPreVoteRequest:
		rpc.Respond(&raft.RequestPreVoteResponse{Term: req.Term, Granted: true}, nil)
	case *raft.RequestVoteRequest:
		rpc.Respond(&raft.RequestVoteResponse{Term: req.Term, Granted: true}, nil)
	case *raft.TimeoutNowRequest:
		v.nominations.Add(1)
		rpc.Respond(&raft.TimeoutNowResponse{}, nil)
	case *raft.AppendEntriesRequest:
		if slices.ContainsFunc(req.Entries, func(e *raft.Log) bool { return e.Term == 0 }) {
			v.placeholders.Add(1)
		}
		for start := time.Now(); len(req.Entries) > 0 && ctx.Err() == nil &&
			time.Since(start) < time.Duration(v.appendDelay.Load()); {
			wait.Sleep(ctx, 10*time.Millisecond)
		}
		for _, e := range req.Entries {
			v.lastIndex.Store(e.Index)
		}
		rpc.Respond(&raft.AppendEntriesResponse{Term: req.Term, Success: true}, nil)
	}
}

// testLeader is a replica that leads two fake voters.
type testLeader struct {
	*Replica
	t        *testing.T
	b, c     *fakeVoter
	hung     atomic.Bool // the leader's tasks do not stop
	log      panickingLog
	panicked atomic.Bool
}

// hangingMembership simulates a leader task that does not stop at the end of the term.
type hangingMembership struct {
	noopMembership
	hung *atomic.Bool
}

func (m hangingMembership) Lead(ctx context.Context) {
	for m.noopMembership.Lead(ctx); m.hung.Load(); {
		time.Sleep(100 * time.Millisecond)
	}
}

// withLeader runs test in the metadata group and in a partition group.
func withLeader(t *testing.T, test func(*testing.T, *testLeader)) {
	for number, name := range []string{"metadata group", "partition group"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newTestLeader(t, uint16(number))) })
		})
	}
}

func newTestLeader(t *testing.T, number uint16) *testLeader {
	l := &testLeader{t: t}
	cfg := Config{Timeout: time.Minute, Budget: memory.NewBudget(1<<30, false),
		Log: hclog.NewNullLogger()}
	cfg.Fail = func(err error) {
		if !l.log.armed.Load() {
			t.Error(err)
		}
	}
	cfg.Panicked = func(err error) {
		cfg.Fail(err)
		l.panicked.Store(true)
	}
	g := NewMetadata(MetadataConfig{Config: cfg, Source: clock.System{}})
	if number != 0 {
		g, _ = NewPartition(g, PartitionConfig{
			Config:     cfg,
			Number:     number,
			Leader:     func() (forward.Leader, bool) { return forward.Leader{}, false },
			Contact:    func() time.Time { return time.Time{} },
			MayRespond: func() bool { return true },
			OtherLogs:  func() (int64, bool) { return 0, false },
		})
	}
	network := new(rpctest.Net)
	node := network.Add(t, "a:1")
	id, err := NewIdentity("a:1", nil)
	if err != nil {
		t.Fatal(err)
	}
	id.Incarnation = node.Incarnation
	id.SetCluster(7)
	l.Replica, err = g.Start(id, node.Pool)
	if err != nil {
		t.Fatal(err)
	}
	l.log.logStore = l.raftLog.logStore
	l.raftLog.logStore = &l.log
	l.b, l.c = l.addVoter(network, "b:1"), l.addVoter(network, "c:1")
	t.Cleanup(g.Stop)
	l.Run(hangingMembership{hung: &l.hung})
	if err := l.Bootstrap(NewServers([]transport.NodeID{id.ID(), l.b.ID, l.c.ID}, nil)); err != nil {
		t.Fatal(err)
	}
	l.elect()
	return l
}

func (l *testLeader) addVoter(network *rpctest.Net, addr string) *fakeVoter {
	node := network.Add(l.t, addr)
	v, ctx := &fakeVoter{ID: transport.NewNodeID(addr, node.Incarnation)}, l.t.Context()
	rpc := raftrpc.New(raftrpc.Config{Pool: node.Pool, Group: l.Number(), Self: v.ID, Cluster: l.Cluster,
		Term: l.currentTerm, MaxRequest: func() int64 { return math.MaxInt64 },
		HasLogSpace: func(int64) bool { return true }, OnStart: func() {},
		Intercept: func(any) (raft.RPCResponse, bool) { return raft.RPCResponse{}, false }})
	l.t.Cleanup(func() { _ = rpc.Close() })
	v.rpc = rpc
	rpc.Serve()
	go func() {
		for {
			select {
			case req := <-rpc.Consumer():
				v.handle(ctx, req)
			case <-ctx.Done():
				return
			}
		}
	}()
	return v
}

// elect makes the replica the leader of a new term, and commits an entry.
func (l *testLeader) elect() {
	l.t.Helper()
	if err := l.Campaign(l.t.Context()); err != nil {
		l.t.Fatal(err)
	}
	time.Sleep(time.Second)
	l.mustCommit()
}

func (l *testLeader) commit() error {
	return l.Leadership.submit(func() raft.Future { return l.raft.Barrier(time.Second) })
}

func (l *testLeader) mustCommit() {
	l.t.Helper()
	if err := l.commit(); err != nil {
		l.t.Fatalf("committing an entry: %v", err)
	}
	synctest.Wait()
}

func TestWritesContinueWhileTransferTargetLags(t *testing.T) {
	withLeader(t, func(t *testing.T, l *testLeader) {
		l.b.appendDelay.Store(int64(time.Hour))
		l.mustCommit()
		for range 3 {
			result := make(chan error)
			go func() { result <- l.Leadership.Transfer(t.Context(), l.b.ID) }()
			time.Sleep(transferStepTimeout / 2)
			l.mustCommit()
			if err := <-result; !errors.Is(err, errVotersLagging) {
				t.Errorf("got %v, want %v", err, errVotersLagging)
			}
		}
		_ = l.Leadership.Transfer(t.Context(), l.b.ID, l.c.ID) // fails, because c does not campaign
		if b, c := l.b.nominations.Load(), l.c.nominations.Load(); b != 0 || c != 1 {
			t.Errorf("nominated the lagging voter %d times and the other one %d times, want 0 and 1", b, c)
		}
	})
}

func TestTransferIsAttemptedOncePerVoterAndTerm(t *testing.T) {
	withLeader(t, func(t *testing.T, l *testLeader) {
		for term := range int32(2) {
			for _, want := range []error{errStepTimeout, ErrTransferAttempted} {
				if err := l.Leadership.Transfer(t.Context(), l.b.ID); !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
				l.mustCommit()
			}
			if got := l.b.nominations.Load(); got != term+1 {
				t.Errorf("got %d campaign requests, want %d (one per term)", got, term+1)
			}
			if err := l.StepDown(t.Context()); err != nil {
				t.Fatal(err)
			}
			l.elect()
		}
	})
}

// The target would lose the election if the leader's log grew.
func TestLogDoesNotGrowDuringTransfer(t *testing.T) {
	withLeader(t, func(t *testing.T, l *testLeader) {
		result := make(chan error)
		go func() { result <- l.Leadership.Transfer(t.Context(), l.b.ID) }()
		synctest.Wait()
		log := leaderLog{l.Replica}
		for _, err := range []error{log.Apply(nil, time.Second), l.Configuration.DemoteVoter(l.c.ID)} {
			if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
				t.Errorf("got %v, want %v", err, raft.ErrLeadershipTransferInProgress)
			}
		}
		if err := errors.Join(l.StepDown(t.Context()), <-result); err != nil {
			t.Errorf("after stepping down: got error %v, want nil", err)
		}
		l.elect()
	})
}

func TestDemotedVoterIsNotNominated(t *testing.T) {
	withLeader(t, func(t *testing.T, l *testLeader) {
		if err := l.Configuration.DemoteVoter(l.b.ID); err != nil {
			t.Fatal(err)
		}
		if err := l.Leadership.Transfer(t.Context(), l.b.ID); err == nil || l.b.nominations.Load() != 0 {
			t.Errorf("error %v, %d nominations; want an error and none", err, l.b.nominations.Load())
		}
	})
}

func TestResignStepsDownAfterAllTransfersFailed(t *testing.T) {
	withLeader(t, func(t *testing.T, l *testLeader) {
		voters := []transport.NodeID{l.b.ID, l.c.ID}
		for range voters {
			if err := l.Leadership.Resign(t.Context(), voters); !errors.Is(err, errStepTimeout) {
				t.Errorf("got %v, want %v", err, errStepTimeout)
			}
		}
		err := l.Leadership.Resign(t.Context(), voters)
		if b, c := l.b.nominations.Load(), l.c.nominations.Load(); err != nil || l.IsLeader() || b != 1 || c != 1 {
			t.Errorf("error %v, leader %v, nominations %d and %d; want nil, false, 1 and 1", err, l.IsLeader(), b, c)
		}
	})
}

func TestResignStepsDownIfOnlyALaggingVoterIsUntried(t *testing.T) {
	withLeader(t, func(t *testing.T, l *testLeader) {
		l.c.appendDelay.Store(int64(time.Hour))
		l.mustCommit()
		voters := []transport.NodeID{l.b.ID, l.c.ID}
		if err := l.Leadership.Resign(t.Context(), voters); !errors.Is(err, errStepTimeout) {
			t.Errorf("got %v, want %v", err, errStepTimeout)
		}
		if err := l.Leadership.Resign(t.Context(), voters); err != nil || l.IsLeader() {
			t.Errorf("error %v, leader %v; want nil and false", err, l.IsLeader())
		}
	})
}

func TestStalledLeaderStepsDown(t *testing.T) {
	for name, stall := range map[string]func(l *testLeader, on bool){
		"voters only respond to heartbeats": func(l *testLeader, on bool) {
			delay := int64(0)
			if on {
				delay = int64(time.Hour)
			}
			l.b.appendDelay.Store(delay)
			l.c.appendDelay.Store(delay)
		},
		"every entry is rejected": func(l *testLeader, on bool) { l.Leadership.gate.closed.Store(on) },
	} {
		t.Run(name, func(t *testing.T) {
			withLeader(t, func(t *testing.T, l *testLeader) {
				stall(l, true)
				start := time.Now()
				for term := l.currentTerm(); l.isLeaderOf(term) && time.Since(start) < time.Minute; {
					l.Proposer.RequestTimestamp()
					time.Sleep(100 * time.Millisecond)
				}
				if took := time.Since(start); took < 4*time.Second || took > 8*time.Second {
					t.Fatalf("the leader stepped down after %v, want 4 to 8 s", took)
				}
				stall(l, false)
				l.elect()
			})
		})
	}
}

func TestLeaderStepsDownWhileTasksOfItsPreviousTermHang(t *testing.T) {
	withLeader(t, func(t *testing.T, l *testLeader) {
		l.hung.Store(true)
		defer l.hung.Store(false)
		if err := l.StepDown(t.Context()); err != nil {
			t.Fatal(err)
		}
		l.elect()
		l.Leadership.gate.closed.Store(true)
		for start := time.Now(); l.IsLeader(); time.Sleep(100 * time.Millisecond) {
			_ = l.commit()
			if time.Since(start) > 8*time.Second {
				t.Fatal("the leader has rejected every entry for 8 s")
			}
		}
	})
}

// A leader whose main loop is blocked, for example on a hung disk, cannot step down by itself.
func TestBlockedLeaderNominatesASuccessor(t *testing.T) {
	withLeader(t, func(t *testing.T, l *testLeader) {
		l.b.appendDelay.Store(int64(time.Hour))
		l.mustCommit()
		unblock := make(chan struct{})
		defer close(unblock)
		l.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
			if _, ok := o.Data.(raft.PeerObservation); ok {
				<-unblock
			}
			return false
		}))
		// This call blocks the main loop in the observer.
		go func() { _ = l.Configuration.AddNonvoter(transport.NewNodeID("d:1", 1)) }()
		for start := time.Now(); l.c.nominations.Load() == 0; time.Sleep(100 * time.Millisecond) {
			if time.Since(start) > 8*time.Second {
				t.Fatal("no voter was nominated within 8 s")
			}
		}
		if l.b.nominations.Load() != 0 {
			t.Error("the lagging voter was nominated first")
		}
	})
}

func TestSuccessorsAreTriedRoundRobin(t *testing.T) {
	servers := []raft.Server{{ID: "a"}, {ID: "b"}, {ID: "x", Suffrage: raft.Nonvoter}, {ID: "c"}}
	for self, want := range map[transport.NodeID]transport.NodeID{"a": "bc", "b": "ca", "c": "ab", "removed": "abc"} {
		var got transport.NodeID
		for _, id := range votersAfter(self, servers) {
			got += id
		}
		if got != want {
			t.Errorf("%s tries %s, want %s", self, got, want)
		}
	}
}

func TestSlowOrIdleLeaderDoesNotStepDown(t *testing.T) {
	withLeader(t, func(t *testing.T, l *testLeader) {
		term := l.currentTerm()
		time.Sleep(20 * time.Second)
		l.b.appendDelay.Store(int64(4 * time.Second))
		l.c.appendDelay.Store(int64(4 * time.Second))
		for range 5 {
			l.mustCommit()
		}
		if !l.isLeaderOf(term) {
			t.Error("the leader has stepped down")
		}
	})
}

func TestStallLimitDoublesUntilTheNextCommit(t *testing.T) {
	var d stallDetector
	for i, term := range []struct {
		committed uint64
		checks    int
	}{{7, 5}, {7, 10}, {7, 20}, {7, 40}, {7, 40}, {8, 5}} {
		s := leaderSample{last: 9, committed: term.committed}
		d.reset(s)
		checks := 1
		for !d.observe(s) {
			checks++
		}
		if checks != term.checks {
			t.Errorf("stall %d took %d checks, want %d", i+1, checks, term.checks)
		}
	}
}

func TestOnlyUsefulProgressPreventsAStall(t *testing.T) {
	for name, test := range map[string]struct {
		sample  func(i uint64) leaderSample
		stalled bool
	}{
		"applies a backlog": {func(i uint64) leaderSample {
			return leaderSample{last: 99, committed: 99, applied: i, hasPendingWrites: true}
		}, false},
		"applies one entry that invalidates a large tag": {func(i uint64) leaderSample {
			return leaderSample{last: 99, committed: 99, invalidations: i, hasPendingWrites: true}
		}, false},
		"a voter that the quorum needs catches up": {func(i uint64) leaderSample {
			return leaderSample{last: 99, committed: 98, replicationProgress: i}
		}, false},
		"the state machine is blocked while a voter catches up": {func(i uint64) leaderSample {
			return leaderSample{last: 99, committed: 99, replicationProgress: i, hasPendingWrites: true}
		}, true},
		"the log only grows": {func(i uint64) leaderSample { return leaderSample{last: 99 + i, committed: 98} }, true},
	} {
		var d stallDetector
		d.reset(test.sample(0))
		stalled := false
		for i := range uint64(minStallChecks) {
			stalled = d.observe(test.sample(i + 1))
		}
		if stalled != test.stalled {
			t.Errorf("%s: stalled is %v, want %v", name, stalled, test.stalled)
		}
	}
}

func TestAwaitLeaderReturnsWhenAnotherNodeLeads(t *testing.T) {
	withLeader(t, func(t *testing.T, l *testLeader) {
		var found atomic.Bool
		go func() {
			found.Store(l.AwaitLeader(t.Context(), func(leader forward.Leader) bool { return leader.ID() == l.b.ID }))
		}()
		synctest.Wait()
		if found.Load() {
			t.Fatal("AwaitLeader returned before the leader changed")
		}
		heartbeat := &raft.AppendEntriesRequest{Term: l.currentTerm() + 1}
		var resp raft.AppendEntriesResponse
		if err := l.b.rpc.AppendEntries(l.ID().RaftID(), l.ID().RaftAddress(), heartbeat, &resp); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if !found.Load() {
			t.Error("AwaitLeader is still waiting")
		}
	})
}
