package raftrpc

import (
	"context"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// ConfirmLeadership verifies leadership by sending each of voters a heartbeat for term. It returns true as
// soon as the needed number of them have accepted it. A voter accepts it only if it has not moved on to a
// later term.
func (t *Transport) ConfirmLeadership(ctx context.Context, voters []transport.NodeID, term uint64, needed int) bool {
	results := make(chan bool, len(voters))
	q := &request{cluster: t.cfg.Cluster(), term: term}
	for _, v := range voters {
		stream, err := t.stream(v, rpc.KindHeartbeat)
		if err != nil {
			return false // a malformed ID
		}
		sent := &rpc.Request{Body: q, Done: func(b []byte, err error) {
			r, decodeErr := decodeReply(b, term)
			results <- err == nil && decodeErr == nil && r.success && r.term == term
		}}
		if err := stream.Send(sent, true); err != nil {
			results <- false // the pool is closed, or the voter has restarted as a new incarnation
			continue
		}
		defer stream.Cancel(sent)
	}
	for outstanding := len(voters); needed > 0; outstanding-- {
		if outstanding < needed {
			return false
		}
		select {
		case accepted := <-results:
			if accepted {
				needed--
			}
		case <-ctx.Done():
			return false
		case <-t.ctx.Done():
			return false
		}
	}
	return true
}
