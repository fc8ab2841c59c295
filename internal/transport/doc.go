// Package transport implements a node's single TCP port. All traffic between nodes passes through it.
//
// A [Port] accepts and dials connections. The dialer starts every connection with a preamble that contains
// its supported protocol versions, the connection's purpose, its [Incarnation] and its cluster name. The
// acceptor replies with the highest common version and its own incarnation, or with a [Rejection]. The
// connection is then handed to package rpc or relay. With [TLS], all of this is encrypted.
//
// The nodes exchange incarnations because the requests on a connection are addressed to a single
// incarnation. A node that has lost its log and its recorded vote could vote twice in one term, so it must
// take a new incarnation. A node's name and its incarnation form its [NodeID].
//
// # Protection against unknown clients
//
// Until its preamble is complete, a connection costs one goroutine and 88 bytes, plus at most 256 KiB in
// crypto/tls. The whole handshake must finish within Config.HandshakeTimeout, no matter how the client
// paces its bytes. At most Config.MaxHandshakes handshakes are pending. At that limit, a new connection
// evicts the oldest handshake of the busiest host, so one host cannot lock out the others. The number
// of admitted connections is limited too.
//
// A client that does not send the magic number gets no reply. The exception is a TLS mismatch, in which
// only one side uses TLS: the acceptor replies in plaintext, so that both sides can log the reason.
//
// Without TLS, the preamble protects against misconfiguration and stray traffic, but not against an
// attacker who knows the protocol.
//
// # Restarts during a handshake
//
// The node may start a new incarnation between the reply and the call to Config.Serve. Serve must compare
// the incarnation in the [ConnInfo] with the current one, and close the connection if they differ.
package transport
