package membership

import (
	"context"
	"errors"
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

func TestHalfOfTheSeedsShutANodeOut(t *testing.T) {
	failures := map[rune]error{
		'x': &transport.RejectedError{Reason: transport.WrongClusterName},
		'b': &transport.RejectedError{Reason: transport.Busy},
		'-': transport.ErrRefused,
		'?': context.DeadlineExceeded,
	}
	for outcomes, want := range map[string]bool{
		"": false, "x": true, "x-": true, "xx-": true, "xx??": true,
		"x--": false, "x??": false, "xbb": false, "xx---": false,
	} {
		var seeds []string
		poll := pollResult{errors: make(map[string]error)}
		for i, outcome := range outcomes {
			seeds = append(seeds, fmt.Sprint("seed", i))
			poll.errors[seeds[i]] = failures[outcome]
		}
		var p Process
		p.updateObstacle(1, seeds, poll)
		if err := p.obstacle.Load().err; errors.Is(err, ErrShutOut) != want {
			t.Errorf("after the poll %q, the obstacle is %v; want ErrShutOut: %t", outcomes, err, want)
		}
	}
}
