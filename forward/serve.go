package forward

import (
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// MaxRequest is the maximum size of a request, in bytes.
const MaxRequest = batchHeaderSize + command.MaxBatch

// A Submit function proposes a batch to Raft. To reject the batch it calls reject, at most once, possibly
// later and from any goroutine.
type Submit func(batch command.Batch, reject func(command.Rejection))

// Receive decodes a batch from another node and passes it to submit. It responds only if the batch
// is rejected; otherwise the sender discards the request once it has applied the batch itself.
func Receive(req *rpc.Incoming, submit Submit) {
	if batch, ok := decodeRequest(req); ok {
		submit(batch, func(reason command.Rejection) { req.Respond([]byte{byte(reason)}, false) })
		req.Release() // from here on, the batch counts against the proposer's memory limit
	}
}

// decodeRequest decodes the batch in req. If it is invalid, decodeRequest rejects the request and returns
// false.
func decodeRequest(req *rpc.Incoming) (batch command.Batch, ok bool) {
	batch, err := decodeBatch(req.Body)
	// Reject a batch that carries another node's origin ID: it would make that node's next operations look
	// like duplicates.
	if err == nil && batch.Origin != req.Origin {
		err = fmt.Errorf("%w: batch has origin ID %x, but its sender has %x", errMalformedBatch,
			batch.Origin, req.Origin)
	}
	if errors.Is(err, protocol.ErrNewer) {
		req.Respond([]byte{byte(command.OldMember)}, false) // not req.Reject, after which the sender would retry
	} else if err != nil {
		req.Reject(rpc.Failed, err)
	}
	return batch, err == nil
}
