package raftrpc

import (
	"context"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Confirm asks voters with a heartbeat of a term. It returns true as soon as enough of them have
// accepted the heartbeat, so none of these was in a later term when it answered.
func (t *Transport) Confirm(ctx context.Context, voters []raft.ServerAddress, term uint64, enough int) bool {
	answers := make(chan bool, len(voters))
	q := &request{cluster: t.cfg.Cluster(), term: term}
	for _, v := range voters {
		stream, err := t.stream(v, kindHeartbeat)
		if err != nil {
			return false // no imdgo node has such an address
		}
		sent := &rpc.Request{Body: q, Done: func(b []byte, err error) {
			a, malformed := decodeAnswer(b, term)
			answers <- err == nil && malformed == nil && a.yes && a.term == term
		}}
		if stream.Send(sent, true) != nil {
			answers <- false // the session has ended, perhaps because another incarnation is there
			continue
		}
		defer stream.Forget(sent)
	}
	for left := len(voters); enough > 0; left-- {
		if left < enough {
			return false
		}
		select {
		case yes := <-answers:
			if yes {
				enough--
			}
		case <-ctx.Done():
			return false
		case <-t.ctx.Done():
			return false
		}
	}
	return true
}
