package node

import (
	"context"
	"net"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// NewClient returns the node of a cache in client mode. It has no goroutine and no incarnation, and behaves like a node
// that has failed, with ErrClientMode as its [Node.Failure]. cfg must have no listener.
func NewClient(cfg Config) *Node {
	n := assemble(cfg, nil)
	n.tasks.stopMember = func() {}
	close(n.tasks.memberStopped)
	n.fail(errs.ErrClientMode)
	n.rejectCalls()
	return n
}

// DialAsClient opens a connection that the member at addr passes to its handler of clients.
func (n *Node) DialAsClient(ctx context.Context, addr string) (net.Conn, error) {
	conn, _, err := n.port.Dial(ctx, addr, transport.PurposeClient, 0)
	return conn, err
}

// HandleClients sets the handler of connections from clients. Until then, the node closes them.
func (n *Node) HandleClients(serve func(net.Conn)) { n.serveClient.Store(&serve) }

// serve handles an inbound connection.
func (n *Node) serve(info transport.ConnInfo, conn net.Conn) {
	if info.Purpose != transport.PurposeClient {
		n.member.serve(info, conn)
	} else if serve := n.serveClient.Load(); serve != nil {
		(*serve)(conn)
	}
}
