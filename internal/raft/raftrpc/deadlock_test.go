package raftrpc

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// blockingLogger blocks pipelineDecode, the Raft goroutine that consumes responses, when it logs a later
// term.
type blockingLogger struct {
	hclog.Logger
	blocked, unblock chan struct{}
}

func (l *blockingLogger) Error(msg string, _ ...any) {
	if msg == "peer has newer term, stopping replication" {
		close(l.blocked)
		<-l.unblock
	}
}

// A follower responds to request 1 with a later term. Raft stops consuming responses but has not closed the
// pipeline yet, and its other goroutine sends requests 2 and 3. A pipeline that waited for Raft to consume
// the responses, as Raft's own does, would never be closed, and Shutdown would never return.
func TestRejectedPipelineDoesNotHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, later := new(network), new(atomic.Bool)
		a, b := n.add(t, "a"), n.add(t, "b")
		b.fakeRaft(t, func(message any) (any, error) {
			switch q := message.(type) {
			case *raft.RequestPreVoteRequest:
				return &raft.RequestPreVoteResponse{Term: q.Term, Granted: !later.Load()}, nil
			case *raft.RequestVoteRequest:
				return &raft.RequestVoteResponse{Term: q.Term, Granted: !later.Load()}, nil
			case *raft.AppendEntriesRequest:
				if later.Load() && !isHeartbeat(q) {
					return &raft.AppendEntriesResponse{Term: q.Term + 1}, nil
				}
			}
			return accept(message)
		})
		log := &blockingLogger{hclog.NewNullLogger(), make(chan struct{}), make(chan struct{})}
		c := raft.DefaultConfig()
		c.LocalID, c.Logger = raft.ServerID(a.LocalAddr()), log
		store := raft.NewInmemStore()
		leader, err := raft.NewRaft(c, emptyFSM{}, store, store, raft.NewInmemSnapshotStore(), a.Transport)
		if err != nil {
			t.Fatal(err)
		}
		servers := []raft.Server{{ID: c.LocalID, Address: a.LocalAddr()}, {ID: "b", Address: b.LocalAddr()}}
		if err := leader.BootstrapCluster(raft.Configuration{Servers: servers}).Error(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // the leader is elected, and uses a pipeline
		a.Commits.mu.Lock()
		if len(a.Commits.pipelines) != 1 {
			t.Errorf("got %d pipelines, want 1", len(a.Commits.pipelines))
		}
		a.Commits.mu.Unlock()
		later.Store(true)
		<-log.blocked           // the later term has arrived
		time.Sleep(time.Second) // Raft sends something every 50 ms
		close(log.unblock)      // pipelineDecode returns
		down := make(chan error, 1)
		go func() { down <- leader.Shutdown().Error() }()
		select {
		case err := <-down:
			if err != nil {
				t.Error(err)
			}
		case <-time.After(time.Minute):
			t.Error("Raft does not shut down within a minute")
			_ = a.Transport.Close()
			t.Log("after closing the transport:", <-down)
		}
	})
}
