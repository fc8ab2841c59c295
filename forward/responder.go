package forward

import (
	"encoding/binary"
	"sync"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Responder tracks the requests to which a leader must respond with results. Nodes that hold no
// replica of the group depend on these responses, because they do not apply the log themselves.
type Responder struct {
	mu      sync.Mutex // guards pending
	pending map[batchID]*rpc.Incoming
}

// batchID identifies a batch. If a batch is resent, only the latest request gets a response.
type batchID struct{ origin, first uint64 }

// NewResponder returns a Responder with no pending requests.
func NewResponder() *Responder { return &Responder{pending: make(map[batchID]*rpc.Incoming)} }

// Receive is like the package-level [Receive], but for groups that serve nodes without a replica.
// Every request gets a response: either a rejection, or the one sent by [Responder.Applied] or
// [Responder.Lost].
func (a *Responder) Receive(req *rpc.Incoming, submit Submit) {
	batch, ok := decodeRequest(req)
	if !ok {
		return
	}
	k := batchID{batch.Origin, batch.First}
	a.add(k, req)
	submit(batch, func(reason command.Rejection) {
		a.remove(k, req)
		req.Respond([]byte{byte(reason)}, false)
	})
	req.Release() // from here on, the batch counts against the proposer's memory limit
}

func (a *Responder) add(k batchID, q *rpc.Incoming) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pending[k] = q
}

func (a *Responder) remove(k batchID, req *rpc.Incoming) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.pending[k] == req {
		delete(a.pending, k)
	}
}

// Applied responds with the results of a batch that was applied at the given log index. The batch
// is identified by its origin and first sequence number.
func (a *Responder) Applied(origin, first uint64, results []command.Result, timestamp int64, index uint64) {
	if req := a.take(origin, first); req != nil {
		req.Respond(appendResults(nil, results, timestamp, index), false)
	}
}

// Lost responds with [command.LeadershipLost] to a batch that was applied, but whose results this node is
// not allowed to return. The node that sent the batch then resends it.
func (a *Responder) Lost(origin, first uint64) {
	if req := a.take(origin, first); req != nil {
		req.Respond([]byte{byte(command.LeadershipLost)}, false)
	}
}

func (a *Responder) take(origin, first uint64) *rpc.Incoming {
	a.mu.Lock()
	defer a.mu.Unlock()
	k := batchID{origin, first}
	req := a.pending[k]
	delete(a.pending, k)
	return req
}

// appendResults appends the response to an applied batch. It starts with 0, which is not a valid
// [command.Rejection].
func appendResults(b []byte, results []command.Result, timestamp int64, index uint64) []byte {
	b = binary.BigEndian.AppendUint64(append(b, 0), uint64(timestamp))
	b = binary.BigEndian.AppendUint64(b, index)
	for _, r := range results {
		b = binary.AppendUvarint(append(b, byte(r.Code)), r.Version)
	}
	return b
}

// decodeResults decodes the response to a batch of count operations.
func decodeResults(b []byte, count int) (results []command.Result, timestamp int64, index uint64, ok bool) {
	r := codec.Reader{Rest: b}
	rejection := r.Byte("rejection")
	if rejection != 0 {
		return nil, 0, 0, false
	}
	timestamp = int64(r.Uint64("time"))
	index = r.Uint64("index")
	results = make([]command.Result, count)
	for i := range results {
		results[i] = command.Result{Code: command.Code(r.Byte("code")), Version: r.Uvarint("version")}
		if !results[i].Code.Valid() {
			r.Fail("code")
		}
	}
	return results, timestamp, index, r.End() == nil && timestamp >= 0 && timestamp <= command.MaxTime
}
