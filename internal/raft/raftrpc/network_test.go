package raftrpc

import (
	"io"
	"math"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/testutil/rpctest"
	"github.com/inelpandzic/imdgo/internal/transport"
)

const testCluster = transport.ClusterID(7)

// network connects transports in memory.
type network struct{ rpctest.Net }

// node is a transport with its connection pool.
type node struct {
	*Transport
	*rpctest.Node
	term uint64 // Raft's current term
}

// add starts a transport that serves at addr.
func (n *network) add(t testing.TB, addr string, changes ...func(*Config)) *node {
	x := &node{Node: n.Add(t, addr), term: 7}
	cfg := Config{Pool: x.Pool, Self: transport.NewNodeID(addr, x.Incarnation), Cluster: func() transport.ClusterID {
		return testCluster
	},
		Admit:       func(transport.ClusterID, transport.Incarnation) bool { return false },
		Term:        func() uint64 { return x.term },
		Replicates:  func(transport.NodeID, uint64) bool { return true },
		MaxRequest:  func() int64 { return math.MaxInt64 },
		HasLogSpace: func(int64) bool { return true }, Intercept: func(any) (raft.RPCResponse, bool) {
			return raft.RPCResponse{}, false
		},
		OnStart: func() {}, OnVoteRejected: func(*raft.RequestVoteRequest) {}}
	for _, change := range changes {
		change(&cfg)
	}
	x.Transport = New(cfg)
	t.Cleanup(func() { _ = x.Transport.Close() })
	x.Transport.Serve()
	return x
}

// fakeRaft stands in for Raft, and responds to each message, including heartbeats, with the result of f.
func (x *node) fakeRaft(t testing.TB, f func(command any) (response any, err error)) {
	handle := func(rpc raft.RPC) {
		response, err := f(rpc.Command)
		rpc.Respond(response, err)
	}
	go func() {
		for {
			select {
			case rpc := <-x.Consumer():
				if rpc.Reader != nil {
					_, _ = io.Copy(io.Discard, rpc.Reader)
				}
				handle(rpc)
			case <-x.ctx.Done():
				return
			}
		}
	}()
}

// accept returns a successful response to an append.
func accept(command any) (any, error) {
	q := command.(*raft.AppendEntriesRequest)
	return &raft.AppendEntriesResponse{
		Term:    q.Term,
		Success: true,
		LastLog: q.PrevLogEntry + uint64(len(q.Entries)),
	}, nil
}
