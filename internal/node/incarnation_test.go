package node

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// startSingleNode starts a single-node cluster, and returns the node and its replica. The node is closed
// when the test ends.
func startSingleNode(t *testing.T, dir string) (*Node, *group.Replica) {
	t.Helper()
	n, err := New(Config{
		Name:    "a:1",
		Clock:   clock.System{},
		Timeout: 10 * time.Second,
		DataDir: dir,
		Budget:  memory.NewBudget(2<<20, dir != ""),
		Logger:  hclog.NewNullLogger(),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n, n.metadata.Replica()
}

// An operation is identified by its origin, a random ID, and a sequence number. Every process numbers its
// operations from 1, so a process that resumes an incarnation from its data directory needs a new origin.
func TestEachProcessHasItsOwnOrigin(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	var inc transport.Incarnation
	var origins []uint64
	var first uint64 // the version of the first write
	for process := range 3 {
		n, replica := startSingleNode(t, dir)
		if process == 0 {
			inc = replica.Incarnation
		}
		if replica.Incarnation != inc {
			t.Fatalf("process %d has the incarnation %s, want %s", process, replica.Incarnation, inc)
		}
		if slices.Contains(origins, n.metadata.Origin) {
			t.Errorf("process %d has the origin of an earlier process", process)
		}
		origins = append(origins, n.metadata.Origin)
		o, err := n.Do(t.Context(), 10, func(dst []byte, timeout uint64) []byte {
			return command.AppendSet(dst, command.Set, timeout, command.Target{Name: "m"}, "k", command.TTL{},
				[]byte("v"), nil)

		})
		if process == 0 {
			first = o.Version
		}
		if err != nil || o.Code != command.Applied || o.Version != first+uint64(process) {
			t.Errorf("the first write of process %d: %+v, %v, want version %d", process, o, err, first+uint64(process))
		}
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A new incarnation continues the sequence numbers of the previous one in the same process, so it keeps the
// origin, which its connections announce to leaders.
func TestNextIncarnationKeepsTheOrigin(t *testing.T) {
	for _, dir := range []string{"", filepath.Join(t.TempDir(), "data")} {
		n, replica := startSingleNode(t, dir)
		origin := n.metadata.Origin
		n.tasks.stopMember() // otherwise runMember would restart the node too
		<-n.tasks.memberStopped
		m, err := n.restart(errs.ErrRemoved)
		if err != nil {
			t.Fatal(err)
		}
		if next := m.Metadata(); next.Incarnation == replica.Incarnation || next.OriginID() != origin {
			t.Errorf("restarted from incarnation %s to %s with origin %x, want %x",
				replica.Incarnation, next.Incarnation, next.OriginID(), origin)
		}
	}
}

func TestOnlyMembersSendOperations(t *testing.T) {
	n, pool := startWithNonMember(t)
	replica := n.metadata.Replica()
	_, err := pool.Call(t.Context(), replica.Name, rpc.Recipient{
		Incarnation: replica.Incarnation,
		Kind:        rpc.KindForward,
	}, nil)
	if !errors.As(err, new(*rpc.RejectedError)) || !strings.Contains(err.Error(), "not a cluster member") {
		t.Errorf("Call() from a non-member = %v, want a rejection with \"not a cluster member\"", err)
	}
}

// The leader replaces a limit that comes from the budget of a non-member.
func TestLeaderCorrectsTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, replica := startSingleNode(t, "")
		time.Sleep(10*time.Second + time.Second/2) // between two of the leader's checks
		correct, wrong := n.metadata.State.Budget(), command.Budget{Member: "non-member", Bytes: 1000}
		replica.Proposer.ProposeLimit(wrong)
		synctest.Wait()
		if now := n.metadata.State.Budget(); now != wrong {
			t.Fatalf("limit = %v after ProposeLimit, want %v", now, wrong)
		}
		time.Sleep(2 * time.Second)
		if now := n.metadata.State.Budget(); now != correct {
			t.Errorf("limit %v, want %v", now, correct)
		}
	})
}

// A node that has failed is still a member of its cluster.
func TestLeaveReturnsErrorOnFailedNode(t *testing.T) {
	n, _ := startSingleNode(t, filepath.Join(t.TempDir(), "data"))
	failure := errors.New("injected failure")
	n.fail(failure)
	<-n.tasks.memberStopped
	if err := n.Leave(t.Context()); !errors.Is(err, errs.ErrClosed) || !errors.Is(err, failure) {
		t.Errorf("Leave returned %v, want ErrClosed and the failure", err)
	}
}
