package raftrpc

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Raft offers a handler that processes heartbeats concurrently with its main loop. The transport never
// calls it, because the handler writes the term and the state without synchronization:
//   - A heartbeat from a later term can depose a leader that has just accepted a batch. That node then
//     appends the batch under its successor's term, and the replicas diverge (hashicorp/raft#695).
//   - For a heartbeat from the current term, the handler rewrites the term if the node is not a follower,
//     which can undo a concurrent increment by the main loop. Checking the state first would not help:
//     the main loop can start an election right after the check.
//
// As a result, only the main loop touches Raft's state. However, a leader must not lose its quorum while a
// follower's main loop writes to a slow disk or installs a snapshot. The transport therefore responds by
// itself to heartbeats that cannot change the term.

// heartbeats tracks the heartbeats that the transport handles on behalf of Raft.
type heartbeats struct {
	lastAccepted atomic.Pointer[time.Time] // when a heartbeat was last accepted; nil if never
	laterTerm    atomic.Uint64             // term of the last heartbeat that was ahead of this node's term
	// relayToken is a semaphore that allows one heartbeat to be queued for the main loop. It also serves as
	// that heartbeat's response channel, so Raft releases the semaphore by responding.
	relayToken chan raft.RPCResponse
}

func newHeartbeats() *heartbeats {
	h := &heartbeats{relayToken: make(chan raft.RPCResponse, 1)}
	h.relayToken <- raft.RPCResponse{}
	return h
}

// SetHeartbeatHandler implements raft.Transport, and discards the handler. It is the last call that
// raft.NewRaft makes before it starts Raft's goroutines.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) { t.cfg.OnStart() }

// LastHeartbeat returns when the transport last accepted a heartbeat on behalf of Raft, or the zero
// time. Raft's LastContact lags behind it while the main loop is busy.
func (t *Transport) LastHeartbeat() time.Time {
	if last := t.heartbeats.lastAccepted.Load(); last != nil {
		return *last
	}
	return time.Time{}
}

// Superseded reports whether the leader of a later term has sent a heartbeat that Raft's main loop has yet to
// process. Until the loop does, Raft reports an outdated role and leader, possibly for a long time if the
// loop is blocked on the disk.
func (t *Transport) Superseded() bool { return t.heartbeats.laterTerm.Load() > t.cfg.Term() }

// respondToHeartbeat returns the response to a heartbeat without blocking, or nil if the heartbeat is from
// a later term and must go through the main loop.
//
// A successful response guarantees only that this node has not voted or accepted entries in a later term,
// which is what [Transport.ConfirmLeadership] needs. The guarantee holds because Raft stores a new term
// before it votes or accepts entries in that term.
func (t *Transport) respondToHeartbeat(q *raft.AppendEntriesRequest) *raft.AppendEntriesResponse {
	term := t.cfg.Term()
	if q.Term > term {
		t.heartbeats.laterTerm.Store(q.Term)
		t.cfg.Changed.Broadcast()
		return nil
	}
	if q.Term == term {
		now := time.Now()
		t.heartbeats.lastAccepted.Store(&now)
		t.relayHeartbeat(q)
	}
	return &raft.AppendEntriesResponse{Term: term, Success: q.Term == term}
}

// relayHeartbeat queues a heartbeat for the main loop, which records the leader and postpones its
// election. At most one is queued, so heartbeats cannot crowd out other messages.
func (t *Transport) relayHeartbeat(q *raft.AppendEntriesRequest) {
	select {
	case token := <-t.heartbeats.relayToken:
		select {
		case t.rpcs <- raft.RPC{Command: q, RespChan: t.heartbeats.relayToken}:
		default:
			t.heartbeats.relayToken <- token // the queue is full; the next heartbeat tries again
		}
	default:
	}
}
