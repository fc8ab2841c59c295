package node

import (
	"context"
	"net"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// maxIncomingBytes bounds the total size of the requests from other nodes that are being received or
// handled. It has room for two requests of the maximum size.
const maxIncomingBytes = 2 * command.MaxEntry

// newPool returns the connection pool for an incarnation.
func (n *Node) newPool(id *group.Identity) *rpc.Pool {
	return rpc.NewPool(rpc.Config{Addr: id.Name, DialAddr: n.cfg.Name, Self: id.Incarnation, Origin: n.metadata.Origin,
		MaxMemory: maxIncomingBytes, Fail: n.fail, Log: n.cfg.Logger.Named("rpc"),
		Verify:             n.port.Verify,
		OnDisconnect:       n.member.disconnected,
		OnDuplicateAddress: n.member.observeDuplicateAddress,
		Dial: func(ctx context.Context, addr string, transfer bool) (net.Conn, transport.Incarnation, error) {
			purpose := transport.PurposeRPC
			if transfer {
				purpose = transport.PurposeTransfer
			}
			conn, info, err := n.port.Dial(ctx, addr, purpose, id.Incarnation)
			return conn, info.Peer, err
		}})
}
