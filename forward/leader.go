package forward

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// An Origin is the incarnation of this node on whose behalf operations are sent.
type Origin interface {
	// OriginID returns the ID that scopes this incarnation's sequence numbers.
	OriginID() uint64
	// Leads reports whether this incarnation is the given leader.
	Leads(leader transport.Incarnation) bool
	// Submit proposes a batch locally. It is used while this incarnation is the leader.
	Submit(batch command.Batch, refuse func(command.Rejection))
	// Hub returns the node's connection pool and the recipient of operations on the given leader.
	Hub(leader transport.Incarnation) (*rpc.Hub, rpc.Recipient)
}

// Leader identifies the current leader, along with the incarnation of this node that observed it.
type Leader struct {
	Addr        string
	Incarnation transport.Incarnation
	Origin      Origin
}

// leaderConn is the way to one leader.
type leaderConn struct {
	queue  *Queue
	leader Leader
	epoch  uint64 // of the queue when this way was opened

	stream *rpc.Stream // nil: this node leads
	broken atomic.Bool // the leader has another incarnation, or this node's sessions have ended

	refusals atomic.Uint64 // the number of refusals
	seen     uint64        // the refusals that refusedSince has reported
}

func newLeaderConn(q *Queue, to Leader, epoch uint64) *leaderConn {
	c := &leaderConn{queue: q, leader: to, epoch: epoch}
	if !to.Origin.Leads(to.Incarnation) {
		hub, recipient := to.Origin.Hub(to.Incarnation)
		c.stream = hub.Stream(to.Addr, recipient)
	}
	return c
}

// send sends a batch to the leader.
func (c *leaderConn) send(d *dispatch) {
	d.Origin = c.leader.Origin.OriginID()
	if c.stream == nil {
		first := d.First
		c.leader.Origin.Submit(d.Batch, func(why command.Rejection) { c.refused(first, why) })
	} else if err := c.stream.Send(&d.request, true); err != nil {
		d.done(nil, err)
	}
}

// refused takes a refusal of the leader.
func (c *leaderConn) refused(first uint64, why command.Rejection) {
	c.queue.refused(c, first, why)
	if why != command.NoSpace { // those callers pause, and the next batch may free the space
		c.refusals.Add(1)
	}
	wait.Notify(c.queue.wake)
}

// refusedSince reports whether the leader has refused a batch since the last call. A leader on
// another node refuses long after the batch was sent.
func (c *leaderConn) refusedSince() bool {
	n := c.refusals.Load()
	defer func() { c.seen = n }()
	return n != c.seen
}

// abort makes a send that hangs return.
func (c *leaderConn) abort() {
	if c.stream != nil {
		c.stream.Abort()
	}
}

// dispatch is one attempt to have a leader log a batch. If the leader is another node, it is the
// body of a request.
type dispatch struct {
	command.Batch
	to          *leaderConn
	at          time.Time
	mayBeLogged bool // the batch's mayBeLogged before this attempt, to which a refusal returns

	request rpc.Request
}

// AppendTo implements [rpc.Body].
func (d *dispatch) AppendTo(b []byte) []byte { return appendBatch(b, &d.Batch) }

// done takes the answer of a leader on another node. There is one if the leader refuses the batch,
// and for nodes without a replica also if the leader has applied it.
//
// If the session has sent the batch again, a refusal says nothing about the first copy. The
// schedule: a leader logs the batch, and the connection breaks. The leader is deposed, and refuses
// the second copy.
func (d *dispatch) done(answer []byte, err error) {
	switch {
	case (err == nil && len(answer) == 1 || errors.As(err, new(*rpc.RefusedError))) && d.request.Repeated():
		d.to.refused(d.First, command.Lost)
	case err == nil && len(answer) == 1:
		d.to.refused(d.First, command.Rejection(answer[0]))
	case err == nil:
		results, stamp, index, ok := decodeResults(answer, d.Count)
		if !ok {
			d.to.refused(d.First, command.Lost)
			return
		}
		d.to.queue.Saw(index) // before a caller can read
		d.to.queue.Applied(d.First, results, stamp)
	case errors.As(err, new(*rpc.RefusedError)):
		d.to.refused(d.First, command.NotLeader) // nobody has looked at the batch
	default:
		d.to.broken.Store(true)
		wait.Notify(d.to.queue.wake)
	}
}

// forget ends the attempt. After that, nobody uses the memory of the operations any more, unless
// this node leads.
func (d *dispatch) forget() {
	if d.to.stream != nil {
		d.to.stream.Forget(&d.request)
	}
}
