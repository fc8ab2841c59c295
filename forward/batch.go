package forward

import (
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// batch is a number of operations of this node that are sent, logged and applied together.
type batch struct {
	first uint64 // the sequence of the first operation
	ops   []byte // the encoded operations
	ends  []int  // where each operation ends in ops
	start
	gone    []bool // operations whose caller has given up; nil: none
	lost    int    // how many of them are still in ops
	waiting int    // callers that have not given up
	marker  int    // the operation that linearizable readers share, or -1
	sealed  bool   // the batch takes no more operations
	terms
	delivery
	woken chan struct{} // closed when the batch is decided, or a caller must stop waiting; then replaced
	dueAt time.Time     // when the first caller's time is up that has no deadline of its own; zero: none has
	decision
}

// terms say which leader may log an operation. An operation with terms has a batch of its own, so
// that a refusal does not affect other callers.
type terms struct {
	own   bool  // only this node, as the leader
	alone bool  // any leader; one has rejected the operation's previous batch for lack of disk space
	level uint8 // only a leader whose group has this level or a higher one
}

// A Moment is an instant as read from two clocks.
type Moment struct {
	At      time.Time     // process clock, which stops while the machine is suspended
	Elapsed time.Duration // the node's clock source, which keeps running
}

// start is the moment from which the timeouts of a batch's operations count.
type start struct {
	Moment
	base  int64 // by the cluster's clock; set when the batch is first sent
	based bool  // base is set
}

// delivery is the way of a batch into the log.
type delivery struct {
	sentBy        *dispatch // nil: no leader has the batch
	sends         int
	mayBeLogged   bool // the batch is in a leader's log, or may get there
	mayBeRestored bool // the batch may have been applied in a state that this node received
}

// decision is the outcome of a batch.
type decision struct {
	decided atomic.Bool // results or err is set
	results []command.Result
	stamp   int64
	err     error
}

// forget ends the present attempt to have a leader log the batch. The caller holds the queue's
// mutex.
func (b *batch) forget() {
	if b.sentBy != nil {
		b.sentBy.forget()
		b.sentBy = nil
	}
}

// timeout returns how long an operation may wait, in milliseconds since its batch was begun. It
// is rounded up, in favour of the caller. A caller with a longer deadline than the maximum calls
// again when the maximum has passed.
func (b *batch) timeout(now time.Time, left time.Duration) uint64 {
	left = min(max(left, 0), command.MaxTimeout)
	if len(b.ends) > 0 {
		left = min(left+now.Sub(b.At), command.MaxTimeout)
	}
	return uint64((left + time.Millisecond - 1) / time.Millisecond)
}

// wake makes all callers of an undecided batch check whether they still wait. The caller holds the
// queue's mutex.
func (b *batch) wake() {
	close(b.woken)
	b.woken = make(chan struct{})
}

// decide wakes all callers of the batch. The caller holds the queue's mutex.
func (b *batch) decide() {
	b.decided.Store(true)
	close(b.woken)
}

// hasOnlyMarker reports whether only linearizable readers wait for the batch.
func (b *batch) hasOnlyMarker() bool { return b.marker == 0 && len(b.ends) == 1 }

// abandon marks an operation whose caller has given up. If the batch has not been sent yet, it
// leaves without the operation.
func (b *batch) abandon(i int) {
	if b.gone == nil {
		b.gone = make([]bool, maxBatchOps)
	}
	b.gone[i] = true
	b.lost++
}

func (b *batch) removeAbandoned() {
	ops, from := make([]byte, 0, len(b.ops)), 0
	for i, end := range b.ends {
		if b.gone[i] {
			ops = command.AppendNoOp(ops)
		} else {
			ops = append(ops, b.ops[from:end]...)
		}
		from = end
		b.ends[i] = len(ops)
	}
	b.ops, b.lost = ops, 0
}

// buffers are the memory of a batch's operations.
type buffers struct {
	ops  []byte
	ends []int
}

// An Encode function appends one encoded operation to dst and returns the extended slice. The
// timeout is in milliseconds from the creation of the operation's batch.
type Encode func(dst []byte, timeout uint64) []byte
