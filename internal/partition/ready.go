package partition

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// wholePause is the time between two questions whether all partitions have all of their copies.
const wholePause = 10 * time.Millisecond

var errNoLeader = errors.New("no leader")

// askHome sends a request to the home leader.
func (p *Partitions) askHome(ctx context.Context, q *request) (response, error) {
	m := p.member.Load()
	if m == nil {
		return response{}, errNoLeader
	}
	leader, ok := m.Home().Leader()
	if !ok {
		return response{}, errNoLeader
	}
	r, err := p.exchange(ctx, m, string(transport.Address(leader.Addr, leader.Incarnation)), q)
	if err == nil && r.Refused != "" { // this node leads
		err = errors.New(r.Refused)
	}
	return r, err
}

// Ready waits until each partition has as many copies as fit. If there are no partitions,
// Ready returns at once.
func (p *Partitions) Ready(ctx context.Context) error {
	if t, _, err := p.table.load(); t == nil {
		return err
	}
	reason := errNoLeader
	for ; ; wait.Pause(ctx, wholePause) {
		r, err := p.askHome(ctx, &request{Ask: askWhole})
		if err == nil && r.Missing == "" {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w: waiting for the copies of all partitions: %w: %w", errs.ErrTimeout,
				reason, ctx.Err())
		}
		reason = cmp.Or(err, errors.New(r.Missing))
	}
}
