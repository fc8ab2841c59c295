package partition

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// drainPause is the time between two questions whether this node may end.
	drainPause = 5 * time.Millisecond
	// maxDeaf is how long this node waits for a home leader that answers, if it knows of no
	// partition that only it has.
	maxDeaf = 500 * time.Millisecond
)

// Parts of the error of Drain.
var (
	// ErrMoving says that some copies have moved before ctx ended.
	ErrMoving = errors.New("other partitions have moved")
	// ErrLastCopies says that the other nodes cannot go on with some partitions.
	ErrLastCopies = errors.New("no other node has taken the last copies of some partitions")
)

// Drain has the home leader move the copies of this node to other nodes. It returns when that is
// done, when no other node stays, or when ctx ends. If all is not set, only the partitions count
// that the staying nodes could not go on with.
func (p *Partitions) Drain(ctx context.Context, all bool) error {
	m := p.member.Load()
	if m == nil {
		return nil
	}
	for began, most := time.Now(), 0; ; wait.Pause(ctx, drainPause) {
		t, _, err := p.table.load()
		if t == nil {
			return err
		}
		held, only := 0, 0
		for i := range t.Rows {
			if r := &t.Rows[i]; r.isVoter(p.self(m)) {
				held++
				if len(r.Voters) == 1 {
					only++
				}
			}
		}
		if len(m.Home().Servers()) < 2 {
			return nil
		}
		r, err := callLeader(ctx, p, methodLeave, leaveRequest{Node: p.self(m)})
		switch most = max(most, held); {
		case err == nil && (r.AllLeaving || r.AtRisk == 0 && (!all || held == 0)):
			// even with held == 0, the leader may be about to give this node a partition
			return nil
		case err != nil && only == 0 && !all && time.Since(began) > maxDeaf:
			return nil
		case ctx.Err() != nil && held < most:
			return fmt.Errorf("handing over %d partitions: %w; %w", held, ctx.Err(), ErrMoving)
		case ctx.Err() != nil && (only > 0 || r.AtRisk > 0):
			return fmt.Errorf("%w: %w", ErrLastCopies, ctx.Err())
		case ctx.Err() != nil:
			return fmt.Errorf("handing over %d partitions: %w", held, ctx.Err())
		}
	}
}
