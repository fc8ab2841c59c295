package group

import (
	"bytes"
	"context"
	"net"
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// awaitMutex returns once a goroutine is blocked on a mutex in the named function.
func awaitMutex(t *testing.T, function string) {
	stacks := make([]byte, 1<<20)
	for start := time.Now(); time.Since(start) < 10*time.Second; runtime.Gosched() {
		for stack := range bytes.SplitSeq(stacks[:runtime.Stack(stacks, true)], []byte("\n\n")) {
			if head, calls, _ := bytes.Cut(stack, []byte("\n")); bytes.Contains(head, []byte("sync.Mutex.Lock")) &&
				bytes.Contains(calls, []byte(function)) {
				return
			}
		}
	}
	t.Errorf("%s does not wait for a mutex", function)
}

// A caller requests the memory usage in the middle of a log entry that expires one key and adds two. The
// result must describe the state either before or after that entry.
func TestUsageIsConsistentDuringApply(t *testing.T) {
	g := NewMetadata(MetadataConfig{
		Timeout: time.Minute,
		Budget:  memory.NewBudget(1<<30, false),
		Log:     hclog.NewNullLogger(),
		Source:  clock.System{},
	})
	sample := make(chan Usage, 1)
	g.State = fsm.New(func(origin, _ uint64, _ []command.Result, _ int64) {
		if origin == 2 {
			go func() { sample <- g.Usage() }()
			awaitMutex(t, "(*Group).Usage")
		}
	})
	set := func(origin uint64, key string) *command.Batch {
		p := &command.Batch{FirstPending: 1, First: 1, Count: 1, Origin: origin, Base: 1}
		p.Ops = command.AppendSet(p.Ops, command.Set, 1, command.Target{Name: "m"}, key, command.TTL{Nanoseconds: 1},
			nil, nil)

		return p
	}
	apply := func(index uint64, d *command.Decisions, parts ...*command.Batch) {
		entry := command.AppendLogEntry(nil, int64(index), 0, d, len(parts))
		for _, p := range parts {
			entry = command.AppendBatch(entry, p)
		}
		if err := g.State.Apply(index, entry); err != nil {
			t.Fatal(err)
		}
	}
	apply(1, nil, set(1, "first"))
	apply(2, &command.Decisions{Expire: 1}, set(2, "second"), set(3, "third"))
	if b := <-sample; b.Index != 2 || b.Entries != 2 || b.Expirations != 1 {
		t.Errorf("got usage %+v, want index 2, 2 entries and 1 expiration", b)
	}
}

// noopMembership is the Membership of a single-node cluster.
type noopMembership struct{}

func (noopMembership) LeaderChanged()                         {}
func (noopMembership) RejectedStaleCandidate()                {}
func (noopMembership) PrepareLeadership(context.Context) bool { return true }
func (noopMembership) Lead(context.Context)                   {}
func (noopMembership) FirstVersion() uint64                   { return 0 }
func (noopMembership) ReportReads(context.Context, []byte)    {}

// startReplica runs a replica of the metadata group, which has yet to be bootstrapped.
func startReplica(t *testing.T, m Membership) (*Group, *Replica, *rpc.Pool) {
	g := NewMetadata(MetadataConfig{
		Timeout: time.Minute,
		Budget:  memory.NewBudget(1<<30, false),
		Log:     hclog.NewNullLogger(),
		Fail:    func(err error) { t.Error(err) },
		Source:  clock.System{},
	})
	id, err := NewIdentity("a:1", nil)
	if err != nil {
		t.Fatal(err)
	}
	id.SetCluster(7)
	pool := rpc.NewPool(rpc.Config{Addr: "a:1", Self: id.Incarnation, Log: hclog.NewNullLogger(),
		MaxMemory: 1 << 20})
	r, err := g.Start(id, pool)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		g.Stop()
		pool.Close()
	})
	r.Run(m)
	return g, r, pool
}

// Raft enters the leader state before it records the leader's address. RaftStatus must name the leader even in
// between.
func TestStatusOfLeaderNamesItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, r, pool := startReplica(t, noopMembership{})
		leaderCalls, calls := 0, 0
		observer := raft.NewObserver(nil, false, func(*raft.Observation) bool { // Raft waits until this returns
			status := g.RaftStatus()
			calls++
			if status.State == raft.Leader {
				leaderCalls++
			}
			if (status.State == raft.Leader) != (status.Leader == status.ID) {
				t.Errorf("state %v is inconsistent with leader %q: %+v", status.State, status.Leader, status)
			}
			return false
		})
		r.raft.RegisterObserver(observer)
		defer r.raft.DeregisterObserver(observer)
		if err := r.Bootstrap(NewServers([]transport.NodeID{r.ID()}, nil)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		// A vote request of a later term makes the leader step down. No other message follows.
		other := rpc.NewPool(rpc.Config{
			Addr: "0",
			Self: 1,
			Log:  hclog.NewNullLogger(),
			Dial: func(context.Context, string, bool) (net.Conn, transport.Incarnation, error) {
				here, there := net.Pipe()
				go pool.Serve(there, 1)
				return here, r.Incarnation, nil
			},
		})
		defer other.Close()
		candidate := raftrpc.New(raftrpc.Config{Pool: other, Cluster: r.Cluster, Term: r.currentTerm})
		if err := candidate.RequestVote("", r.ID().RaftAddress(), &raft.RequestVoteRequest{
			Term:               r.currentTerm() + 1,
			LeadershipTransfer: true,
		}, new(raft.RequestVoteResponse)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if term := strconv.FormatUint(r.currentTerm(), 10); term != r.raft.Stats()["term"] || term < "3" {
			t.Errorf("the current term is %s, want Raft's term %s", term, r.raft.Stats()["term"])
		}
		if status := g.RaftStatus(); status.State != raft.Leader || leaderCalls == 0 || calls == leaderCalls {
			t.Errorf("node led in %d of %d calls, last status %+v; want it to become the leader", leaderCalls, calls,
				status)
		}
	})
}
