// Package transport implements the one TCP port of a node. No other package of imdgo opens a socket.
//
// A [Port] accepts and dials connections. Every connection begins with a preamble of the dialing
// node: the protocol versions that the node speaks, the purpose of the connection, the node's
// [Incarnation], and the name of its cluster. The acceptor replies with the highest version that
// both speak and its own incarnation, or with the reason for its [Rejection]. Then the connection
// belongs to internal/transport/rpc. With [TLS], all of this is encrypted.
//
// Both nodes know the other one's incarnation, because the requests on the connection are meant for
// one incarnation only. A node that has lost its log and its votes would grant its vote to any
// candidate, so it could vote twice in one term. Therefore such a node gets a new incarnation.
//
// # Protection against unknown clients
//
// Before its preamble is complete, a connection costs one goroutine and 88 bytes. With TLS,
// crypto/tls keeps at most 256 KiB more. The whole handshake must finish within
// Config.HandshakeTimeout, however the client spreads its bytes over that time. At most
// Config.MaxHandshakes handshakes run at once. If another client connects, the Port closes the
// connection with the oldest handshake of the host that has the most. So one host cannot keep the
// others out. The number of admitted connections is also limited.
//
// A client that does not send the magic number gets no reply. Exception: if only one of the two
// nodes uses TLS, the acceptor replies without TLS, so that both nodes can log the reason.
//
// Without TLS, the preamble protects against mistakes and stray traffic, but not against an
// attacker who knows the protocol.
//
// # Restarts during a handshake
//
// The node may begin another incarnation between the reply and the call of Config.Serve. Serve must
// compare the incarnation in the [Greeting] with the present one, and close the connection if they
// differ.
package transport
