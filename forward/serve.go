package forward

import (
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Kind is the kind of the requests with operations, see internal/transport/rpc.
const Kind rpc.Kind = 16

// Submit proposes a batch. It may call refuse later, once and from any goroutine.
type Submit func(batch command.Batch, refuse func(command.Rejection))

// Receive takes a request with operations of another node. It answers the request only if the
// operations do not get into the log. The other node forgets the request when it has applied them.
func Receive(q *rpc.Incoming, submit Submit) {
	if batch, ok := receive(q); ok {
		submit(batch, func(why command.Rejection) { q.Answer([]byte{byte(why)}, false) })
		q.Release() // the proposer has a limit of its own
	}
}

// receive decodes the operations in a request. If they are not valid, receive refuses the request,
// and returns false.
func receive(q *rpc.Incoming) (batch command.Batch, ok bool) {
	body, err := q.Body, error(nil)
	if q.Content != nil {
		body, err = q.ReadContent(command.MaxBatch + batchHead)
	}
	if err == nil {
		batch, err = decodeBatch(body)
	}
	if err == nil && batch.Origin != q.Origin { // else another node's next operations would count as duplicates
		err = fmt.Errorf("%w: a batch of the origin %x, from the process with the origin %x", errFrame,
			batch.Origin, q.Origin)
	}
	if errors.Is(err, protocol.ErrNewer) {
		q.Answer([]byte{byte(command.OldMember)}, false) // after a refusal, the sender would try again
	} else if err != nil {
		q.Refuse(rpc.Failed, err)
	}
	return batch, err == nil
}
