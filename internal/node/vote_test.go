package node

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// A node restarts without its data, and a candidate from its previous cluster requests its vote. A Raft
// node with an empty log votes for any candidate, which could lose an acknowledged write that this node had
// stored. The cluster ID in the request prevents the vote. The second case shows that the node would vote
// without that check.
func TestBlankNodeDoesNotVoteForUnknownCandidate(t *testing.T) {
	for name, otherCluster := range map[string]bool{"other cluster": true, "same cluster": false} {
		t.Run(name, func(t *testing.T) {
			n, pool := startWithNonMember(t)
			if !otherCluster {
				n.metadata.Replica().SetCluster(7) // Admit accepts the candidate
			}
			candidate := raftrpc.New(raftrpc.Config{Pool: pool, Cluster: func() transport.ClusterID { return 7 },
				Term: func() uint64 { return 1 }})
			var response raft.RequestVoteResponse
			err := candidate.RequestVote("", n.metadata.Replica().ID().RaftAddress(), &raft.RequestVoteRequest{
				Term:               9,
				LastLogIndex:       1,
				LastLogTerm:        1,
				LeadershipTransfer: true,
			}, &response)
			switch {
			case otherCluster && (!errors.As(err, new(*rpc.RejectedError)) || response.Granted):
				t.Errorf("RequestVote(): granted = %v, error %v; want a rejection", response.Granted, err)
			case !otherCluster && (err != nil || !response.Granted):
				t.Errorf("RequestVote(): granted = %v, error %v; want a vote", response.Granted, err)
			}
		})
	}
}

// startWithNonMember returns a node that is waiting for two others, and the connection pool of a
// non-member.
func startWithNonMember(t *testing.T) (*Node, *rpc.Pool) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	name := listener.Addr().String()
	n, err := New(Config{
		Name:     name,
		Members:  []string{name, "127.0.0.1:1", "127.0.0.1:2"},
		Listener: listener,
		Network:  transport.TCP{},
		Clock:    clock.System{},
		Timeout:  time.Second,
		Budget:   memory.NewBudget(2<<20, false),
		Logger:   hclog.NewNullLogger(),
	})
	if err != nil {
		t.Fatal(err)
	}
	self := transport.NewIncarnation()
	port := transport.Open(transport.Config{})
	// The node with the smaller address dials.
	pool := rpc.NewPool(rpc.Config{Addr: "0.0.0.0:1", Self: self, Log: hclog.NewNullLogger(),
		Dial: func(ctx context.Context, addr string, _ bool) (net.Conn, transport.Incarnation, error) {
			conn, g, err := port.Dial(ctx, addr, transport.PurposeRPC, self)
			return conn, g.Peer, err
		}})
	t.Cleanup(func() {
		pool.Close()
		if err := errors.Join(port.Close(), n.Close()); err != nil {
			t.Error(err)
		}
	})
	return n, pool
}
