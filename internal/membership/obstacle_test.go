package membership

import (
	"context"
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

func TestOnlyRejectionsAreObstacles(t *testing.T) {
	for _, test := range []struct {
		err  error
		want bool
	}{
		{&transport.RejectedError{Reason: transport.WrongVersion}, true},
		{&foreignNodeError{}, true},
		{rpc.ErrDuplicateAddress, true},
		{&transport.RejectedError{Reason: transport.NotReady}, false},
		{transport.ErrProtocol, false},
		{rpc.ErrUnreachable, false},
		{context.DeadlineExceeded, false},
	} {
		var p Process
		poll := pollResult{errors: map[string]error{"seed": fmt.Errorf("calling seed: %w", test.err)}}
		p.updateObstacle(1, []string{"seed"}, poll)
		if got := p.obstacle.Load().err != nil; got != test.want {
			t.Errorf("%q is an obstacle: got %t, want %t", test.err, got, test.want)
		}
	}
}
