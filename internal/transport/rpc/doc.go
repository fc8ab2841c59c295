// Package rpc multiplexes the requests and responses between two nodes, for all Raft groups, over one
// connection. Only snapshots use a dedicated connection; see [Pool.Transfer].
//
// A [Pool] holds one connection per peer. [Pool.Call] sends a request and waits for the response. A [Stream]
// pipelines requests, which the peer handles in order, although responses may arrive in any order. A stream
// can also send notifications, which get no response.
//
// Most requests are calls of a [Method], whose messages are structs. [Pool.Invoke] sends them, and a [Mux] serves them.
//
// If a connection breaks, the pool redials and resends all outstanding requests. A handler may therefore
// receive a request twice, or after a later one. Raft's messages tolerate both, and forwarded operations
// are deduplicated by sequence number.
//
// # Large requests
//
// A stream request larger than 16 KiB may be fragmented. Other frames may be interleaved with its fragments,
// except for later stream requests of the same group and kind. Above [MaxBody], the receiver must opt in
// with [Pool.HandleLarge].
//
// # Which side dials
//
// Only the node with the smaller address opens the shared connection. If the node with the larger address
// needs a connection, it dials only to ask its peer to dial back. Otherwise two nodes that dial each other
// simultaneously would have two connections, and each could close the one that the other keeps.
//
// # No head-of-line blocking
//
// A connection's reader never blocks on a Raft group or on a write. A handler that must block gets its own
// goroutine. All inbound requests in progress share a memory limit, and a request that would exceed it is
// rejected before any memory is allocated for it.
package rpc
