package forward

import (
	"encoding/binary"
	"sync"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Answers are what a leader owes nodes that have no replica: the results of their operations. Other
// nodes see the results in their own replicas.
type Answers struct {
	mu   sync.Mutex // guards open
	open map[question]*rpc.Incoming
}

// question identifies a batch. A node that sends a batch again gets an answer to the last copy.
type question struct{ origin, first uint64 }

// NewAnswers returns a leader's answers.
func NewAnswers() *Answers { return &Answers{open: make(map[question]*rpc.Incoming)} }

// Receive is the function Receive for a group with nodes that have no replica. The request is
// answered in any case.
func (a *Answers) Receive(q *rpc.Incoming, submit Submit) {
	batch, ok := receive(q)
	if !ok {
		return
	}
	k := question{batch.Origin, batch.First}
	a.add(k, q)
	submit(batch, func(why command.Rejection) {
		a.remove(k, q)
		q.Answer([]byte{byte(why)}, false)
	})
	q.Release() // the proposer has a limit of its own
}

func (a *Answers) add(k question, q *rpc.Incoming) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open[k] = q
}

func (a *Answers) remove(k question, q *rpc.Incoming) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.open[k] == q {
		delete(a.open, k)
	}
}

// Applied answers a batch that has been applied with the log entry at an index.
func (a *Answers) Applied(origin, first uint64, results []command.Result, stamp int64, index uint64) {
	if q := a.take(origin, first); q != nil {
		q.Answer(appendResults(nil, results, stamp, index), false)
	}
}

// Lost answers a batch that has been applied although nobody may know that. Its node sends it
// again.
func (a *Answers) Lost(origin, first uint64) {
	if q := a.take(origin, first); q != nil {
		q.Answer([]byte{byte(command.Lost)}, false)
	}
}

func (a *Answers) take(origin, first uint64) *rpc.Incoming {
	a.mu.Lock()
	defer a.mu.Unlock()
	k := question{origin, first}
	q := a.open[k]
	delete(a.open, k)
	return q
}

// appendResults appends the answer to a batch that has been applied. It begins with 0, which is no
// [command.Rejection].
func appendResults(b []byte, results []command.Result, stamp int64, index uint64) []byte {
	b = binary.BigEndian.AppendUint64(append(b, 0), uint64(stamp))
	b = binary.BigEndian.AppendUint64(b, index)
	for _, r := range results {
		b = binary.AppendUvarint(append(b, byte(r.Code)), r.Version)
	}
	return b
}

// decodeResults decodes an answer to count operations.
func decodeResults(b []byte, count int) (results []command.Result, stamp int64, index uint64, ok bool) {
	r := codec.Reader{Rest: b}
	if r.Byte("rejection") != 0 {
		return nil, 0, 0, false
	}
	stamp, index = int64(r.Uint64("time")), r.Uint64("index")
	results = make([]command.Result, count)
	for i := range results {
		results[i] = command.Result{Code: command.Code(r.Byte("code")), Version: r.Uvarint("version")}
		if !results[i].Code.Valid() {
			r.Fail("code")
		}
	}
	return results, stamp, index, r.End() == nil && stamp >= 0 && stamp <= command.MaxTime
}
