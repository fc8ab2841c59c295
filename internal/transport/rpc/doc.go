// Package rpc multiplexes the requests and responses between two nodes, for all Raft groups, over
// one connection. Only snapshots use a dedicated connection; see [Hub.Transfer].
//
// A [Hub] has the sessions of this node, one for each other node. A [Session] has two verbs.
// [Session.Call] sends a request and waits for the answer. A [Stream] sends requests that the other
// node handles in their order, without waiting for the answers in between. Answers may overtake
// each other. A stream can also send a notice, which gets no answer.
//
// A session outlives its connections. If a connection breaks, the session opens a new one, and
// sends all unanswered requests again. So a handler may get a request twice, and a request may
// arrive after a later one. Raft's messages allow both, and operations are recognised by their
// sequences.
//
// # Large requests
//
// A stream's request above [MaxBody] is fragmented, and other frames pass between its fragments,
// except for later requests of streams with the same group and kind. The receiver must allow such
// requests with [Hub.HandleLarge].
//
// # Who dials
//
// Only the node with the smaller address dials the connection of a session. If the other node needs
// a connection, it knocks: it dials, says who it is, and the smaller node dials back. Otherwise two
// nodes that dial each other at the same time would have two connections, and each could close the
// one that the other keeps.
//
// # No request stops the others
//
// The goroutine that reads a connection never waits for a group, nor for a write. A handler that
// has to wait gets a goroutine. All requests that this node handles at the same time share a limit
// of memory. A request beyond that limit is refused before any memory is allocated for it.
package rpc
