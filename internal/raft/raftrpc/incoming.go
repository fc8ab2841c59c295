package raftrpc

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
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
	// maxQueued is the capacity of the queue of incoming messages for Raft. Each message beyond it blocks a
	// goroutine.
	maxQueued = 16
	// maxAppendSize is the maximum size of an AppendEntries request in bytes.
	maxAppendSize = command.MaxEntry + 1<<20
	// maxSpaceWait is how long a follower waits for a compaction to free space in its log. After that, it
	// stores the entries even though the log then exceeds its memory limit. The wait never depends on another
	// node.
	maxSpaceWait = time.Second
	// spacePollInterval is how often the follower checks for log space. It polls, because the logs of other groups
	// free memory too, and each check repeats the request for a compaction.
	spacePollInterval = 2 * time.Millisecond
)

// ProtocolVersion is the hashicorp/raft protocol version. It is pinned rather than taken from the library,
// because the nodes of a cluster may be built with different releases of it.
const ProtocolVersion raft.ProtocolVersion = 3

// Serve starts accepting messages from other nodes.
func (t *Transport) Serve() {
	t.cfg.Pool.HandleLarge(t.cfg.Group, rpc.KindAppend, t.handle,
		rpc.LargePolicy{Limit: maxAppendSize, Admit: t.admitsLarge})
	for kind := rpc.KindHeartbeat; kind <= rpc.KindSnapshot; kind++ {
		t.cfg.Pool.Handle(t.cfg.Group, kind, t.handle)
	}
}

var errNotMember = errors.New("sender is not a cluster member")

// handle is the [rpc.Handler] that validates a message and passes it to Raft. If mayBlock is false, it runs
// on the connection's read loop, and handles only the AppendEntries requests and heartbeats that need not
// block. For all other messages it returns false, and is called again on another goroutine with mayBlock set.
func (t *Transport) handle(q *rpc.Incoming, mayBlock bool) bool {
	if q.Kind != rpc.KindAppend && q.Kind != rpc.KindHeartbeat && !mayBlock {
		return false
	}
	if (q.Kind == rpc.KindSnapshot) != (q.Content != nil) {
		q.Reject(rpc.Failed, fmt.Errorf("%w: snapshot request and data stream must be sent together",
			codec.ErrMalformed))
		return true
	}
	wouldBlock, err := t.dispatch(q, mayBlock)
	if wouldBlock {
		return false // ignore err; the call with mayBlock set checks again
	}
	if err != nil {
		q.Reject(rpc.Failed, err)
	}
	return true
}

// knownSender caches a successful membership check.
type knownSender struct {
	addr        string
	incarnation transport.Incarnation
	expires     time.Time
}

// knownSenderTTL is how long a membership check is cached. Caching also lets a node that was just removed
// from the cluster deliver its last messages.
const knownSenderTTL = time.Second

// admits reports whether to accept q, which claims to come from the given cluster. It returns wouldBlock if
// deciding requires blocking and mayBlock is false.
func (t *Transport) admits(cluster transport.ClusterID, q *rpc.Incoming, mayBlock bool) (admitted, wouldBlock bool) {
	if cluster == 0 || cluster != t.cfg.Cluster() {
		accepted := t.cfg.Admit(cluster, q.Incarnation)
		if !accepted {
			return false, false
		}
	}
	k := t.lastSender.Load()
	isLastSender := k != nil && k.incarnation == q.Incarnation && k.addr == q.Addr
	if t.cfg.IsMember == nil || (isLastSender && time.Now().Before(k.expires)) {
		return true, false
	}
	if !t.cfg.IsMember(q.ID(), mayBlock) {
		return false, !mayBlock
	}
	t.lastSender.Store(&knownSender{q.Addr, q.Incarnation, time.Now().Add(knownSenderTTL)})
	return true, false
}

// admitsLarge is like admits for an AppendEntries request that is fragmented. q holds only the first
// fragment.
func (t *Transport) admitsLarge(q *rpc.Incoming, mayBlock bool) (admitted, wouldBlock bool) {
	return t.admits(transport.ClusterID((&codec.Reader{Rest: q.Body}).Uint64("cluster")), q, mayBlock)
}

// parse decodes and validates a message, and returns the cluster that it claims to come from.
func (t *Transport) parse(q *rpc.Incoming) (cluster transport.ClusterID, message any, err error) {
	sender := []byte(q.ID())
	cluster, message, err = decode(q.Kind, raft.RPCHeader{
		ProtocolVersion: ProtocolVersion,
		ID:              sender,
		Addr:            sender,
	}, q.Body, q.Size)
	if err == nil {
		err = errors.Join(validate(message), validateTerm(binary.BigEndian.Uint64(q.Body[8:]), t.cfg.Term()))
	}
	if err != nil {
		return 0, nil, err
	}
	// A notification, which gets no response, must not carry entries: it stops counting against the pool's
	// memory limit as soon as it is queued.
	if m, ok := message.(*raft.AppendEntriesRequest); q.IsNotification && (!ok || len(m.Entries) > 0) {
		return 0, nil, fmt.Errorf("%w: one-way message is not a commit notification", codec.ErrMalformed)
	}
	return cluster, message, nil
}

// dispatch parses a message and either responds to it or passes it to Raft. It returns true if that
// requires blocking and mayBlock is false.
func (t *Transport) dispatch(q *rpc.Incoming, mayBlock bool) (wouldBlock bool, err error) {
	cluster, message, err := t.parse(q)
	if err != nil {
		return false, err
	}
	if admitted, wouldBlock := t.admits(cluster, q, mayBlock); !admitted {
		return wouldBlock, errNotMember
	}
	switch m := message.(type) {
	case *campaignRequest:
		if m.term != t.cfg.Term() {
			return false, fmt.Errorf("TimeoutNow for term %d received in term %d", m.term, t.cfg.Term())
		}
		if t.suspended() { // campaigning would depose the leader, but this node could not win
			return false, errSuspended
		}
		message = &m.TimeoutNowRequest
	case *raft.InstallSnapshotRequest:
		// Raft would reject a stale term too, but only after receiving the whole snapshot. The response
		// must carry the current term: the deposed leader ignores the terms in heartbeat responses, and
		// would otherwise resend the snapshot forever.
		if term := t.cfg.Term(); m.Term < term {
			q.Respond(replyFrom(&raft.InstallSnapshotResponse{Term: term}).encode(), mayBlock)
			return false, nil
		}
		if err := t.announceLeader(m); err != nil {
			return false, err
		}
	case *raft.AppendEntriesRequest:
		if m.Term >= t.cfg.Term() {
			t.lastAppend.Store(int64(time.Since(t.created)))
		}
		if q.Kind == rpc.KindHeartbeat {
			response := t.respondToHeartbeat(m)
			if response == nil {
				return t.enqueue(q, m, mayBlock), nil
			}
			t.respond(q, raft.RPCResponse{Response: response}, mayBlock)
			return false, nil
		}
	}
	if response, handled := t.cfg.Intercept(message); handled {
		q.Respond(replyFrom(response.Response).encode(), mayBlock)
		return false, nil
	}
	if m, ok := message.(*raft.AppendEntriesRequest); ok {
		if wouldBlock, err := t.awaitLogSpace(m, mayBlock); wouldBlock || err != nil {
			return wouldBlock, err
		}
	}
	return t.enqueue(q, message, mayBlock), nil
}

// LastAppend returns when a current leader last sent entries or a heartbeat, or the zero time.
// Unlike Raft's LastContact, it does not advance during an election.
func (t *Transport) LastAppend() time.Time {
	if last := t.lastAppend.Load(); last != noAppendYet {
		return t.created.Add(time.Duration(last))
	}
	return time.Time{}
}

// enqueue queues a message for Raft and arranges for the response to be sent. It returns true if the queue
// is full and mayBlock is false.
func (t *Transport) enqueue(q *rpc.Incoming, message any, mayBlock bool) (wouldBlock bool) {
	respCh := make(chan raft.RPCResponse, 1)
	call := raft.RPC{Command: message, Reader: q.Content, RespChan: respCh}
	recordMetrics := func(error) {}
	if q.Kind == rpc.KindSnapshot {
		start := time.Now()
		counted := &countingReader{Reader: q.Content}
		call.Reader = counted
		recordMetrics = func(err error) { t.cfg.Metrics.Received.Add(counted.bytesRead.Load(), time.Since(start), err) }
	}
	select {
	case t.rpcs <- call:
	default:
		if !mayBlock {
			return true
		}
		select {
		case t.rpcs <- call:
		case <-t.ctx.Done():
		}
	}
	respond := func() {
		select {
		case response := <-respCh:
			recordMetrics(response.Error)
			rejectDiscarded(message, response)
			t.reportStored(message, response)
			t.respond(q, response, true)
			if r, ok := response.Response.(*raft.RequestVoteResponse); ok && !r.Granted {
				t.cfg.OnVoteRejected(message.(*raft.RequestVoteRequest))
			}
		case <-t.ctx.Done():
			q.Reject(rpc.Failed, net.ErrClosed)
		}
	}
	switch {
	case q.IsNotification:
		q.Release()
	case q.Content != nil:
		respond() // synchronously, because the snapshot's connection closes when handle returns
	default:
		q.Go(respond)
	}
	return false
}

// reportStored calls [Config.OnStored] if Raft has accepted an append.
func (t *Transport) reportStored(request any, response raft.RPCResponse) {
	r, ok := response.Response.(*raft.AppendEntriesResponse)
	if !ok || !r.Success || t.cfg.OnStored == nil {
		return
	}
	q := request.(*raft.AppendEntriesRequest)
	if len(q.Entries) == 0 {
		return
	}
	last := q.Entries[len(q.Entries)-1]
	if last.Type == raft.LogCommand && last.Term == q.Term {
		t.cfg.OnStored(last)
	}
}

// respond sends Raft's response to the sender of q. Once the transport is closed it sends an error instead,
// because Raft may then report success even though its disk has failed.
func (t *Transport) respond(q *rpc.Incoming, r raft.RPCResponse, mayBlock bool) {
	switch {
	case t.ctx.Err() != nil:
		q.Reject(rpc.Failed, net.ErrClosed)
	case r.Error != nil:
		q.Reject(rpc.Failed, r.Error)
	default:
		q.Respond(replyFrom(r.Response).encode(), mayBlock)
	}
}

// callLocal passes a message to this node's own Raft and waits for the response.
func (t *Transport) callLocal(ctx context.Context, message any) (raft.RPCResponse, error) {
	respCh := make(chan raft.RPCResponse, 1)
	select {
	case t.rpcs <- raft.RPC{Command: message, RespChan: respCh}:
	case <-ctx.Done():
		return raft.RPCResponse{}, ctx.Err()
	case <-t.ctx.Done():
		return raft.RPCResponse{}, net.ErrClosed
	}
	select {
	case response := <-respCh:
		return response, nil
	case <-ctx.Done():
		return raft.RPCResponse{}, ctx.Err()
	case <-t.ctx.Done():
		return raft.RPCResponse{}, net.ErrClosed
	}
}

// awaitLogSpace waits up to maxSpaceWait until the log can hold the entries of q. It returns true if that
// requires blocking and mayBlock is false. Raft stores entries immediately and compacts later, so without
// this wait, the log would exceed its memory limit whenever compaction is delayed by as little as 25 ms.
//
// Entries must be applied before they can be compacted, so awaitLogSpace first passes the commit index to
// Raft in a request without entries. It caps that index at PrevLogEntry, because any later entries in the log
// may be from a previous leader.
func (t *Transport) awaitLogSpace(q *raft.AppendEntriesRequest, mayBlock bool) (wouldBlock bool, err error) {
	size := int64(0)
	for _, e := range q.Entries {
		size += logstore.Size(e)
	}
	if size == 0 || t.cfg.HasLogSpace(size) {
		return false, nil
	}
	if !mayBlock {
		return true, nil
	}
	commitOnly := *q
	commitOnly.Entries = nil
	commitOnly.LeaderCommitIndex = min(q.LeaderCommitIndex, q.PrevLogEntry)
	if _, err := t.callLocal(t.ctx, &commitOnly); err != nil {
		return false, err
	}
	for start := time.Now(); !t.cfg.HasLogSpace(size) && time.Since(start) < maxSpaceWait && t.ctx.Err() == nil; {
		wait.Sleep(t.ctx, spacePollInterval)
	}
	return false, nil
}
