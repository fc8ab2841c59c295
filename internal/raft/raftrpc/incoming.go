package raftrpc

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// maxWaiting is the number of messages that may wait for Raft without a goroutine for each.
	maxWaiting = 16
	// maxAppend is the maximum size of an append.
	maxAppend = command.MaxEntry + 1<<20
	// maxStoreWait is how long a follower waits for room in its log before it stores entries beyond
	// the log's share. It waits for its own trim, and for no other node.
	maxStoreWait = time.Second
	// storePause is the time between two looks for that room.
	storePause = 2 * time.Millisecond
)

// ProtocolVersion is the version of Raft's protocol. It must not follow the library, because the
// nodes of a cluster can have different releases of it.
const ProtocolVersion raft.ProtocolVersion = 3

// Serve begins to take messages from other nodes.
func (t *Transport) Serve() {
	t.cfg.Hub.HandleLarge(t.cfg.Group, kindAppend, t.handle, rpc.LargePolicy{Limit: maxAppend, Admit: t.admitsLarge})
	for kind := kindHeartbeat; kind <= kindState; kind++ {
		t.cfg.Hub.Handle(t.cfg.Group, kind, t.handle)
	}
}

var errForeign = errors.New("the sender does not belong to this node's cluster")

// handle passes a message to Raft, if the message is valid. Appends and heartbeats do not wait for
// a goroutine, unless something else has to be waited for.
func (t *Transport) handle(q *rpc.Incoming, mayWait bool) bool {
	if q.Kind != kindAppend && q.Kind != kindHeartbeat && !mayWait {
		return false
	}
	if (q.Kind == kindState) != (q.Content != nil) {
		q.Refuse(rpc.Failed, fmt.Errorf("%w: snapshots, and only snapshots, are transfers", codec.ErrMalformed))
		return true
	}
	wait, err := t.take(q, mayWait)
	if wait {
		return false // whatever the error is
	}
	if err != nil {
		q.Refuse(rpc.Failed, err)
	}
	return true
}

// knownSender is a node whose messages this node takes until a moment.
type knownSender struct {
	addr  string
	from  transport.Incarnation
	until time.Time
}

// maxKnown is how long a sender is not looked up again. So a member that has just been removed can
// send its last messages.
const maxKnown = time.Second

// admits reports whether this node takes messages of a cluster from the sender of a message. It
// returns wait if it would have to wait, and must not.
func (t *Transport) admits(cluster transport.ClusterID, q *rpc.Incoming, mayWait bool) (admitted, wait bool) {
	if (cluster == 0 || cluster != t.cfg.Cluster()) && !t.cfg.Admit(cluster, q.From) {
		return false, false
	}
	k := t.known.Load()
	if t.cfg.Knows == nil || k != nil && k.from == q.From && k.addr == q.Addr && time.Now().Before(k.until) {
		return true, false
	}
	if !t.cfg.Knows(raft.ServerID(transport.Address(q.Addr, q.From)), mayWait) {
		return false, !mayWait
	}
	t.known.Store(&knownSender{q.Addr, q.From, time.Now().Add(maxKnown)})
	return true, false
}

// admitsLarge applies admits to the start of a large append.
func (t *Transport) admitsLarge(q *rpc.Incoming, mayWait bool) (admitted, wait bool) {
	return t.admits(transport.ClusterID((&codec.Reader{Rest: q.Body}).Uint64("cluster")), q, mayWait)
}

// take decodes a message, and passes it to Raft. It returns true if it would have to wait, and must
// not.
func (t *Transport) take(q *rpc.Incoming, mayWait bool) (wait bool, err error) {
	sender := []byte(transport.Address(q.Addr, q.From))
	cluster, message, err := decode(q.Kind, raft.RPCHeader{
		ProtocolVersion: ProtocolVersion,
		ID:              sender,
		Addr:            sender,
	}, q.Body, q.Size)
	if err == nil {
		err = errors.Join(validate(message), validateTerm(binary.BigEndian.Uint64(q.Body[8:]), t.cfg.Term()))
	}
	if err != nil {
		return false, err
	}
	// Nothing accounts for the memory of a notice while it waits for Raft.
	if m, ok := message.(*raft.AppendEntriesRequest); q.Notice && (!ok || len(m.Entries) > 0) {
		return false, fmt.Errorf("%w: a notice that is not about a commit", codec.ErrMalformed)
	}
	if admitted, wait := t.admits(cluster, q, mayWait); !admitted {
		return wait, errForeign
	}
	switch m := message.(type) {
	case *campaign:
		if m.term != t.cfg.Term() {
			return false, fmt.Errorf("an order of term %d to become a candidate, in term %d", m.term, t.cfg.Term())
		}
		if t.suspended() { // it would depose the leader, and then request no votes
			return false, errSuspended
		}
		message = &m.TimeoutNowRequest
	case *raft.InstallSnapshotRequest:
		// Raft would refuse an old term as well, but only after the whole state has arrived. The
		// sender must learn the term from this answer: it ignores the terms in answers to
		// heartbeats, and would send its state for ever.
		if term := t.cfg.Term(); m.Term < term {
			q.Answer(answerOf(&raft.InstallSnapshotResponse{Term: term}).encode(), mayWait)
			return false, nil
		}
		if err := t.announceLeader(m); err != nil {
			return false, err
		}
	case *raft.AppendEntriesRequest:
		if m.Term >= t.cfg.Term() {
			t.lastAppend.Store(int64(time.Since(t.created)))
		}
		if q.Kind == kindHeartbeat {
			response := t.respondToHeartbeat(m)
			if response == nil {
				return t.pass(q, m, mayWait), nil
			}
			t.answer(q, raft.RPCResponse{Response: response}, mayWait)
			return false, nil
		}
	}
	if response, refused := t.cfg.Refuse(message); refused {
		q.Answer(answerOf(response.Response).encode(), mayWait)
		return false, nil
	}
	if m, ok := message.(*raft.AppendEntriesRequest); ok {
		if wait, err := t.awaitRoom(m, mayWait); wait || err != nil {
			return wait, err
		}
	}
	return t.pass(q, message, mayWait), nil
}

// LastAppend returns when a current leader last sent entries or a heartbeat, or the zero time.
// Unlike Raft's LastContact, it does not advance during an election.
func (t *Transport) LastAppend() time.Time {
	if last := t.lastAppend.Load(); last != never {
		return t.created.Add(time.Duration(last))
	}
	return time.Time{}
}

// pass passes a message to Raft, and the response to the sender. It returns true if it would have
// to wait, and must not.
func (t *Transport) pass(q *rpc.Incoming, message any, mayWait bool) (wait bool) {
	answered := make(chan raft.RPCResponse, 1)
	call := raft.RPC{Command: message, Reader: q.Content, RespChan: answered}
	received := func(error) {}
	if q.Kind == kindState {
		began, counted := time.Now(), &countingReader{Reader: q.Content}
		call.Reader = counted
		received = func(err error) { t.cfg.Measure.Received.Add(counted.read.Load(), time.Since(began), err) }
	}
	select {
	case t.rpcs <- call:
	default:
		if !mayWait {
			return true
		}
		select {
		case t.rpcs <- call:
		case <-t.ctx.Done():
		}
	}
	respond := func() {
		select {
		case response := <-answered:
			received(response.Error)
			rejectDiscarded(message, response)
			t.answer(q, response, true)
			if r, ok := response.Response.(*raft.RequestVoteResponse); ok && !r.Granted {
				t.cfg.Denied(message.(*raft.RequestVoteRequest))
			}
		case <-t.ctx.Done():
			q.Refuse(rpc.Failed, net.ErrClosed)
		}
	}
	switch {
	case q.Notice:
		q.Release()
	case q.Content != nil:
		respond() // a transfer ends with its handler
	default:
		q.Go(respond)
	}
	return false
}

// answer passes a response of Raft to the sender of a message. Raft may respond after the end of
// the transport, although its disk has failed. Nobody must hear of that.
func (t *Transport) answer(q *rpc.Incoming, r raft.RPCResponse, mayWait bool) {
	switch {
	case t.ctx.Err() != nil:
		q.Refuse(rpc.Failed, net.ErrClosed)
	case r.Error != nil:
		q.Refuse(rpc.Failed, r.Error)
	default:
		q.Answer(answerOf(r.Response).encode(), mayWait)
	}
}

// exchange passes a message of this node to its own Raft, and waits for the response.
func (t *Transport) exchange(ctx context.Context, message any, content io.Reader) (raft.RPCResponse, error) {
	answered := make(chan raft.RPCResponse, 1)
	select {
	case t.rpcs <- raft.RPC{Command: message, Reader: content, RespChan: answered}:
	case <-ctx.Done():
		return raft.RPCResponse{}, ctx.Err()
	case <-t.ctx.Done():
		return raft.RPCResponse{}, net.ErrClosed
	}
	select {
	case response := <-answered:
		return response, nil
	case <-ctx.Done():
		return raft.RPCResponse{}, ctx.Err()
	case <-t.ctx.Done():
		return raft.RPCResponse{}, net.ErrClosed
	}
}

// announceLeader makes Raft follow the sender of a state before it receives the state.
//
// The schedule, in raft 1.7 and 1.8: a node was cut off, and is a candidate. The first message of
// its term's leader is a state. Raft records the leader, and stays a candidate. The transfer breaks
// off, and the leader dies. From then on the node refuses every vote, because there is a leader.
// Only a follower would forget that leader. Of three nodes, none is ever elected.
func (t *Transport) announceLeader(q *raft.InstallSnapshotRequest) error {
	_, err := t.exchange(t.ctx, &raft.AppendEntriesRequest{RPCHeader: q.RPCHeader, Term: q.Term}, nil)
	return err
}

// awaitRoom waits until the log has room for the entries of a request, at most for maxStoreWait. It
// returns true if it would have to wait, and must not. Raft itself stores everything at once, and
// the log is trimmed later. The schedule: the goroutine that trims does not run for 25 ms, and the
// log exceeds its share of the memory budget.
//
// Raft first learns which of the former entries are committed. It has to apply them before they can
// be trimmed. A request without entries says nothing about entries after PrevLogEntry, which may be
// those of a former leader, so it commits none of them.
func (t *Transport) awaitRoom(q *raft.AppendEntriesRequest, mayWait bool) (would bool, err error) {
	size := int64(0)
	for _, e := range q.Entries {
		size += logstore.Size(e)
	}
	if size == 0 || t.cfg.HasRoom(size) {
		return false, nil
	}
	if !mayWait {
		return true, nil
	}
	former := *q
	former.Entries, former.LeaderCommitIndex = nil, min(q.LeaderCommitIndex, q.PrevLogEntry)
	if _, err := t.exchange(t.ctx, &former, nil); err != nil {
		return false, err
	}
	for began := time.Now(); !t.cfg.HasRoom(size) && time.Since(began) < maxStoreWait && t.ctx.Err() == nil; {
		wait.Pause(t.ctx, storePause)
	}
	return false, nil
}
