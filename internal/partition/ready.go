package partition

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/internal/wire"
)

// wholePause is the time between two questions whether all partitions have all of their copies.
const wholePause = 10 * time.Millisecond

// Ready waits until each partition has as many copies as fit. If there are no partitions,
// Ready returns at once.
func (p *Partitions) Ready(ctx context.Context) error {
	if t, _, err := p.table.load(); t == nil {
		return err
	}
	reason := errors.New("no leader")
	for ; ; wait.Pause(ctx, wholePause) {
		if m := p.member.Load(); m != nil {
			if leader, ok := m.Home().Leader(); ok {
				r, err := p.exchange(ctx, m, string(wire.Address(leader.Addr, leader.Incarnation)),
					&request{Ask: askWhole})
				if err == nil && r.Missing == "" {
					return nil
				}
				if err == nil {
					err = errors.New(r.Missing)
				}
				if ctx.Err() == nil { // else the end of the context is the reason for this error
					reason = err
				}
			}
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w: waiting for the copies of all partitions: %w: %w", forward.ErrTimeout,
				reason, ctx.Err())
		}
	}
}
