package raftrpc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// appendTimeout is how long a follower may take to respond to a pipelined AppendEntries request.
	appendTimeout = 5 * time.Second
	// callTimeout is the timeout for votes and heartbeats, after which another election or heartbeat is due
	// anyway.
	callTimeout = time.Second
	// replicationCheckInterval is how often Config.Replicates is checked while waiting for the response to an
	// AppendEntries request.
	replicationCheckInterval = time.Second
	// startRetryInterval is the time between attempts to reach a replica that has not started yet.
	startRetryInterval = 500 * time.Microsecond
	// transferRetryInterval is the time between pings to an unreachable follower that needs a snapshot.
	transferRetryInterval = 100 * time.Millisecond
	// messageOverhead is the space reserved in a message for everything but entry data.
	messageOverhead = 32 << 10
	// maxMessageData is the maximum size of the entry data in a message with several entries.
	maxMessageData = rpc.MaxBody - messageOverhead
	// noAppendYet is the value of Transport.lastAppend before the first request.
	noAppendYet = -1
)

// Config connects a Transport to the rest of the node. Its functions may be called concurrently.
type Config struct {
	// Pool holds the connections to other nodes.
	Pool *rpc.Pool
	// Group is the ID of the Raft group.
	Group uint16
	// Self is this node's ID.
	Self transport.NodeID
	// Cluster returns the ID of this node's cluster, or 0 if it has not joined one.
	Cluster func() transport.ClusterID
	// Admit reports whether to accept a message from sender. It is called only if the message is from another
	// cluster, or if this node has not joined one.
	Admit func(cluster transport.ClusterID, sender transport.Incarnation) bool
	// IsMember reports whether sender is a cluster member. If mayBlock is false, it must not wait for other
	// nodes. If it is nil, all senders are accepted.
	IsMember func(sender transport.NodeID, mayBlock bool) bool
	// Term returns Raft's current term.
	Term func() uint64
	// Replicates reports whether this node is the leader in term and is still replicating its log to
	// follower.
	Replicates func(follower transport.NodeID, term uint64) bool
	// Log is the log that Raft replicates.
	Log LogReader
	// MaxRequest returns the maximum size in bytes of an AppendEntries request with several entries.
	MaxRequest func() int64
	// HasLogSpace reports whether the log can store the given number of bytes. If not, it triggers a
	// compaction.
	HasLogSpace func(bytes int64) bool
	// Intercept is called for each incoming message other than a heartbeat. If it returns true, its
	// response is sent and Raft never sees the message.
	Intercept func(message any) (raft.RPCResponse, bool)
	// OnStored, if not nil, is called before this node acknowledges an append that ends with a command of the leader's
	// term.
	OnStored func(last *raft.Log)
	// Suspended, if not nil, reports whether this node is barred from campaigning, and so must not request
	// votes.
	Suspended func() bool
	// OnVoteRejected is called when Raft rejects a vote request.
	OnVoteRejected func(*raft.RequestVoteRequest)
	// Changed, if not nil, is broadcast when a match index advances, or [Transport.Superseded] becomes true.
	Changed *wait.Signal
	// RetryUnstarted makes the transport repeat a request that was rejected, because its recipient may be about to
	// start its replica.
	RetryUnstarted bool
	// Metrics records snapshot transfers.
	Metrics *metrics.Node
	// Fail is called after a panic, and must stop the node.
	Fail func(error)
	// OnStart is called when Raft's goroutines are about to start.
	OnStart func()
}

// Transport implements raft.Transport and raft.WithPreVote. Without the latter, Raft would disable pre-vote
// and merely log a warning.
type Transport struct {
	// Commits notifies followers of committed entries.
	Commits *Commits
	// Progress tracks what followers have acknowledged.
	Progress *Progress

	cfg        Config
	lastSender atomic.Pointer[knownSender] // the last sender verified as a member; may be nil
	rpcs       chan raft.RPC               // incoming messages for Raft; see Consumer
	heartbeats *heartbeats
	created    time.Time
	lastAppend atomic.Int64    // time of the last append, in nanoseconds since created; or noAppendYet
	ctx        context.Context // canceled by Close
	cancel     context.CancelFunc
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
)

// New returns a transport. Call [Transport.Serve] once Raft has started.
func New(c Config) *Transport {
	if c.Metrics == nil {
		c.Metrics = new(metrics.Node)
	}
	if c.Changed == nil {
		c.Changed = new(wait.Signal)
	}
	t := &Transport{Commits: newCommits(), Progress: new(Progress), cfg: c, rpcs: make(chan raft.RPC, maxQueued),
		heartbeats: newHeartbeats(), created: time.Now()}
	t.lastAppend.Store(noAppendYet)
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t
}

// Close cancels all pending requests and rejects new ones.
func (t *Transport) Close() error {
	t.cancel()
	for kind := rpc.KindAppend; kind <= rpc.KindSnapshot; kind++ {
		t.cfg.Pool.Handle(t.cfg.Group, kind, nil)
	}
	return nil
}

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.rpcs }

// LocalAddr implements raft.Transport.
func (t *Transport) LocalAddr() raft.ServerAddress { return t.cfg.Self.RaftAddress() }

// EncodePeer implements raft.Transport.
func (t *Transport) EncodePeer(_ raft.ServerID, a raft.ServerAddress) []byte {
	defer panics.CatchAndExit(t.cfg.Fail)
	return []byte(a)
}

// DecodePeer implements raft.Transport.
func (t *Transport) DecodePeer(b []byte) raft.ServerAddress { return raft.ServerAddress(b) }

// AppendEntriesPipeline implements raft.Transport.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID,
	target raft.ServerAddress) (p raft.AppendPipeline, err error) {
	defer panics.CatchError(t.cfg.Fail, &err)
	stream, err := t.stream(transport.NodeID(target), rpc.KindAppend)
	if err != nil {
		return nil, err
	}
	return newPipeline(t, transport.NodeID(id), stream), nil
}

func (t *Transport) stream(to transport.NodeID, kind rpc.Kind) (*rpc.Stream, error) {
	addr, incarnation, err := to.Split()
	if err != nil {
		return nil, err
	}
	return t.cfg.Pool.Stream(addr, rpc.Recipient{Incarnation: incarnation, Group: t.cfg.Group, Kind: kind}), nil
}

// countFitting returns how many leading entries fit within limit bytes and in one frame. The first entry
// always counts.
func countFitting(entries []*raft.Log, limit int64) int {
	limit = min(limit, maxMessageData)
	size := int64(0)
	for i, e := range entries {
		size += int64(len(e.Data))
		if i > 0 && size > limit {
			return i
		}
	}
	return len(entries)
}

// isHeartbeat reports whether q carries nothing but the leader's term.
func isHeartbeat(q *raft.AppendEntriesRequest) bool {
	return q.PrevLogEntry == 0 && q.PrevLogTerm == 0 && len(q.Entries) == 0 && q.LeaderCommitIndex == 0
}

// AppendEntries implements raft.Transport.
//
// If the follower is unreachable, AppendEntries waits for as long as this node is the leader and the
// follower is a member. Returning an error would make Raft back off for up to 10 s, even if the follower
// returned sooner.
func (t *Transport) AppendEntries(server raft.ServerID, address raft.ServerAddress, q *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) (err error) {
	defer panics.CatchError(t.cfg.Fail, &err)
	id := transport.NodeID(server)
	target := transport.NodeID(address)
	if isHeartbeat(q) {
		r, err := t.call(t.ctx, target, rpc.KindHeartbeat, &request{cluster: t.cfg.Cluster(), term: q.Term})
		r.toAppendResponse(resp)
		if err == nil {
			t.Progress.recordContact(id)
		}
		return err
	}
	// Extend or truncate the request in place, because Raft inspects it to learn which entries were sent.
	b, err := t.backlogOf(id, q)
	if err != nil {
		return err
	}
	if err := b.fill(q); err != nil {
		return err
	}
	q.Entries = q.Entries[:countFitting(q.Entries, t.cfg.MaxRequest())]
	for {
		err := t.appendOnce(id, target, q, resp)
		if !t.mayBeStarting(err) || !t.cfg.Replicates(id, q.Term) {
			return err
		}
		wait.Sleep(t.ctx, startRetryInterval)
	}
}

// appendOnce sends q and waits for the response, for as long as this node replicates to the follower.
func (t *Transport) appendOnce(id, target transport.NodeID, q *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	stream, err := t.stream(target, rpc.KindAppend)
	if err != nil {
		return err
	}
	defer stream.Close()
	p := &pipeline{transport: t, follower: id, stream: stream, inflight: make(chan struct{}, pipelineDepth),
		completed: make(chan raft.AppendFuture, 1), done: make(chan struct{})}
	p.once.Do(func() {}) // disable shutdown: this single-use pipeline is cleaned up on return
	future, err := p.send(q, q, resp)
	if err != nil {
		return err
	}
	ticker := time.NewTicker(replicationCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-future.(*appendFuture).done:
			err = future.Error()
			if err == nil && !resp.Success {
				t.Progress.forget(id)
			}
			return err
		case <-t.ctx.Done():
			return t.ctx.Err()
		case <-ticker.C:
			if !t.cfg.Replicates(id, q.Term) {
				return errNotReplicating
			}
		}
	}
}

var errNotReplicating = errors.New("no longer replicating to follower")

// mayBeStarting reports whether err is a rejection by a node that may be about to start its replica.
func (t *Transport) mayBeStarting(err error) bool {
	return t.cfg.RetryUnstarted && t.ctx.Err() == nil && errors.As(err, new(*rpc.RejectedError))
}

// callVoter is like call, but retries for up to callTimeout while the recipient may be starting its replica.
func (t *Transport) callVoter(to transport.NodeID, kind rpc.Kind, q *request) (reply, error) {
	start := time.Now()
	for {
		r, err := t.call(t.ctx, to, kind, q)
		if !t.mayBeStarting(err) || time.Since(start) > callTimeout {
			return r, err
		}
		wait.Sleep(t.ctx, startRetryInterval)
	}
}

// call sends a request without entries and waits for the response.
func (t *Transport) call(ctx context.Context, to transport.NodeID, kind rpc.Kind, q *request) (reply, error) {
	addr, incarnation, err := to.Split()
	if err != nil {
		return reply{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	b, err := t.cfg.Pool.Call(ctx, addr, rpc.Recipient{Incarnation: incarnation, Group: t.cfg.Group, Kind: kind}, q)
	if err != nil {
		return reply{}, err
	}
	return decodeReply(b, t.cfg.Term())
}

// sendSnapshot sends a snapshot on a dedicated connection.
func (t *Transport) sendSnapshot(to transport.NodeID, q rpc.Body, content io.Reader, size int64) ([]byte, error) {
	addr, incarnation, err := to.Split()
	if err != nil {
		return nil, err
	}
	content, done := t.Progress.trackSnapshotSend(to, content)
	defer done()
	return t.cfg.Pool.Transfer(t.ctx, addr, rpc.Recipient{
		Incarnation: incarnation,
		Group:       t.cfg.Group,
		Kind:        rpc.KindSnapshot,
	}, q, content, size)
}

// RequestVote implements raft.Transport.
func (t *Transport) RequestVote(_ raft.ServerID, target raft.ServerAddress, q *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse) (err error) {
	defer panics.CatchError(t.cfg.Fail, &err)
	if t.suspended() {
		return errSuspended
	}
	transfer := uint64(0)
	if q.LeadershipTransfer {
		transfer = 1
	}
	r, err := t.callVoter(transport.NodeID(target), rpc.KindVote, &request{
		cluster:   t.cfg.Cluster(),
		term:      q.Term,
		fields:    [3]uint64{q.LastLogIndex, q.LastLogTerm, transfer},
		numFields: 3,
	})
	resp.Term = r.term
	resp.Granted = r.success
	return err
}

func (t *Transport) suspended() bool { return t.cfg.Suspended != nil && t.cfg.Suspended() }

// errSuspended is returned to Raft while this node must not request votes.
var errSuspended = errors.New("participation in elections is suspended")

// RequestPreVote implements raft.WithPreVote.
func (t *Transport) RequestPreVote(_ raft.ServerID, target raft.ServerAddress, q *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse) (err error) {
	defer panics.CatchError(t.cfg.Fail, &err)
	if t.suspended() {
		return errSuspended
	}
	r, err := t.call(t.ctx, transport.NodeID(target), rpc.KindPreVote, &request{
		cluster:   t.cfg.Cluster(),
		term:      q.Term,
		fields:    [3]uint64{q.LastLogIndex, q.LastLogTerm},
		numFields: 2,
	})
	resp.Term = r.term
	resp.Granted = r.success
	return err
}

// InstallSnapshot implements raft.Transport.
//
// If the follower is unreachable, InstallSnapshot waits for it as [Transport.AppendEntries] does, but first
// closes the snapshot to release its memory. When the follower returns, InstallSnapshot fails, and Raft
// immediately retries with a fresh snapshot.
func (t *Transport) InstallSnapshot(server raft.ServerID, address raft.ServerAddress, q *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, snapshot io.Reader) (err error) {
	defer panics.CatchError(t.cfg.Fail, &err)
	id := transport.NodeID(server)
	target := transport.NodeID(address)
	if err := t.awaitFollower(id, target, q.Term, snapshot); err != nil {
		return err
	}
	start := time.Now()
	counted := &countingReader{Reader: snapshot}
	defer func() { t.cfg.Metrics.Sent.Add(counted.bytesRead.Load(), time.Since(start), err) }()
	b, err := t.sendSnapshot(target, &request{cluster: t.cfg.Cluster(), term: q.Term,
		fields: [3]uint64{q.LastLogIndex, q.LastLogTerm, q.ConfigurationIndex}, numFields: 3, payload: q.Configuration},
		counted, q.Size)
	if err != nil {
		return err
	}
	r, err := decodeReply(b, t.cfg.Term())
	resp.Term = r.term
	resp.Success = r.success
	if r.success {
		t.recordMatch(id, q.LastLogIndex)
	}
	return err
}

// countingReader counts the bytes read through it.
type countingReader struct {
	io.Reader
	bytesRead atomic.Int64
}

// Read implements io.Reader.
func (r *countingReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.bytesRead.Add(int64(n))
	return n, err
}

// awaitFollower returns nil if the follower is reachable. Otherwise it closes the snapshot, waits for the
// follower, and returns an error.
func (t *Transport) awaitFollower(id, target transport.NodeID, term uint64, snapshot io.Reader) error {
	addr, _, err := target.Split()
	if err != nil {
		return err
	}
	ping := func() error {
		ctx, cancel := context.WithTimeout(t.ctx, callTimeout)
		defer cancel()
		return t.cfg.Pool.Ping(ctx, addr)
	}
	err = ping()
	if err == nil {
		return nil
	}
	if c, ok := snapshot.(io.Closer); ok {
		err = errors.Join(err, c.Close())
	}
	for ping() != nil && t.ctx.Err() == nil && t.cfg.Replicates(id, term) {
		wait.Sleep(t.ctx, transferRetryInterval)
	}
	return fmt.Errorf("%s was unreachable: %w", addr, err)
}

// TimeoutNow implements raft.Transport. It makes the target campaign immediately.
func (t *Transport) TimeoutNow(_ raft.ServerID, target raft.ServerAddress, _ *raft.TimeoutNowRequest,
	_ *raft.TimeoutNowResponse) (err error) {
	defer panics.CatchError(t.cfg.Fail, &err)
	if target == t.LocalAddr() {
		return t.Campaign(t.ctx)
	}
	return t.RequestCampaign(t.ctx, transport.NodeID(target), t.cfg.Term())
}

// RequestCampaign makes another node campaign immediately, if that node is still in the given term.
func (t *Transport) RequestCampaign(ctx context.Context, target transport.NodeID, term uint64) error {
	_, err := t.call(ctx, target, rpc.KindCampaign, &request{cluster: t.cfg.Cluster(), term: term})
	return err
}

// StepDown makes this node a follower in a new term. It sends the local Raft a vote request from a
// fictitious candidate, whose empty log ensures that the vote is not granted.
//
// After Close, it still queues the request, but does not wait. Only stepping down fails a leader's pending appends.
func (t *Transport) StepDown(ctx context.Context) error {
	request := &raft.RequestVoteRequest{
		ProtocolVersion:    ProtocolVersion,
		Addr:               []byte("none"),
		Term:               t.cfg.Term() + 1,
		LeadershipTransfer: true,
	}
	if t.ctx.Err() != nil {
		select {
		case t.rpcs <- raft.RPC{Command: request, RespChan: make(chan raft.RPCResponse, 1)}:
		default:
		}
		return net.ErrClosed
	}
	response, err := t.callLocal(ctx, request)
	return errors.Join(err, response.Error)
}

// Campaign makes this node start an election immediately, without waiting for the heartbeat timeout.
func (t *Transport) Campaign(ctx context.Context) error {
	self := []byte(t.cfg.Self)
	response, err := t.callLocal(ctx, &raft.TimeoutNowRequest{
		ProtocolVersion: ProtocolVersion,
		ID:              self,
		Addr:            self,
	})
	err = errors.Join(err, response.Error)
	if err != nil {
		return fmt.Errorf("starting election: %w", err)
	}
	return nil
}
