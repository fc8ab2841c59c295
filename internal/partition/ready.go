package partition

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// readyPollInterval is how often Ready checks for missing replicas.
const readyPollInterval = 10 * time.Millisecond

var errNoLeader = errors.New("no leader")

// callLeader sends a request to the leader of the metadata group.
func callLeader[Req, Resp any](ctx context.Context, p *Partitions,
	method rpc.Method[Req, Resp], q Req) (none Resp, err error) {
	m := p.member.Load()
	if m == nil {
		return none, errNoLeader
	}
	leader, ok := m.Metadata().Leader()
	if !ok {
		return none, errNoLeader
	}
	return call(ctx, p, m, placement.AnyProcess(leader.ID()), method, q)
}

// WaitReady waits until each partition has a leader and all its replicas, or as many as the members have
// memory for. It returns immediately if there are no partitions.
func (p *Partitions) WaitReady(ctx context.Context) error {
	if t, _, err := p.table.load(); t == nil {
		return err
	}
	reason := errNoLeader
	for ; ; wait.Sleep(ctx, readyPollInterval) {
		r, err := callLeader(ctx, p, methodReady, readyRequest{})
		if err == nil && r.Missing == "" {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w: waiting for partition replicas: %w", errs.WithContext(ctx, errs.ErrTimeout), reason)
		}
		reason = cmp.Or(err, errors.New(r.Missing))
	}
}
