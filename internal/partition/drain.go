package partition

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// drainPollInterval is how often a draining node checks whether it may stop.
	drainPollInterval = 5 * time.Millisecond
	// drainLeaderTimeout is how long a draining node waits for the metadata leader to respond, unless it
	// holds the only replica of a partition.
	drainLeaderTimeout = 500 * time.Millisecond
)

// Errors that Drain wraps.
var (
	// ErrPartialTransfer means that ctx expired after some, but not all, of the node's replicas had been
	// transferred.
	ErrPartialTransfer = errors.New("failed to transfer some replicas")
	// ErrLastReplicas means that some partitions cannot continue without this node.
	ErrLastReplicas = errors.New("no other node took over the last replicas of some partitions")
)

// Drain requests that the metadata leader move this node's replicas to other nodes. It returns when they have
// moved, when all other nodes are leaving too, or when ctx is done. Unless waitForAll is set, it waits only
// for the partitions that could not continue without this node.
func (p *Partitions) Drain(ctx context.Context, waitForAll bool) error {
	m := p.member.Load()
	if m == nil {
		return nil
	}
	start := time.Now()
	maxHeld := 0
	for {
		t, _, err := p.table.load()
		if t == nil {
			return err
		}
		held := 0
		soleReplicas := 0
		for i := range t.Rows {
			if r := &t.Rows[i]; r.isVoter(p.self(m)) {
				held++
				if len(r.Voters) == 1 {
					soleReplicas++
				}
			}
		}
		if len(m.Metadata().Servers()) < 2 {
			return nil
		}
		r, err := callLeader(ctx, p, methodLeave, leaveRequest{Node: p.self(m)})
		maxHeld = max(maxHeld, held)
		// Even with held == 0, the leader may be about to assign this node a partition.
		isDrained := r.AtRisk == 0 && (!waitForAll || held == 0)
		needsLeader := soleReplicas > 0 || waitForAll
		switch {
		case err == nil && (r.AllLeaving || isDrained):
			return nil
		case err != nil && !needsLeader && time.Since(start) > drainLeaderTimeout:
			return nil
		case ctx.Err() != nil && held < maxHeld:
			return fmt.Errorf("transferring %d partitions: %w; %w", held, ctx.Err(), ErrPartialTransfer)
		case ctx.Err() != nil && (soleReplicas > 0 || r.AtRisk > 0):
			return fmt.Errorf("%w: %w", ErrLastReplicas, ctx.Err())
		case ctx.Err() != nil:
			return fmt.Errorf("transferring %d partitions: %w", held, ctx.Err())
		}
		wait.Sleep(ctx, drainPollInterval)
	}
}
