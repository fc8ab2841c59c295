package confirm

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// members is how the leader reaches the other members.
type members interface {
	// awaitApplied returns nil once a member has confirmed index.
	awaitApplied(ctx context.Context, id transport.NodeID, index uint64) error
	// hasExited reports whether a member's process is certainly gone.
	hasExited(ctx context.Context, id transport.NodeID) bool
	// recordDelay records that callers have just waited d for a member.
	recordDelay(id transport.NodeID, d time.Duration)
	// lastIndex returns the index of the leader's last applied entry.
	lastIndex() uint64
}

// A follower is another member, as the leader sees it. It is skipped once it has exited or missed the timeout of a
// round, and until it confirms the leader's last index within that timeout.
//
// Neither a caller's deadline nor a failed request skips a member, because a skipped member can serve stale values. For
// the same reason, a new leader inherits only which members are silent, and the first frame from one refutes that.
type follower struct {
	id      transport.NodeID
	members members
	ctx     context.Context // canceled when the member is removed, or the term ends
	cancel  context.CancelFunc
	rounds  rounds
	skipped atomic.Bool
}

func newFollower(ctx context.Context, id transport.NodeID, m members, goroutines *panics.Group) *follower {
	f := &follower{id: id, members: m}
	f.ctx, f.cancel = context.WithCancel(ctx)
	f.rounds = rounds{run: f.runRound, goroutines: goroutines}
	return f
}

func (f *follower) isSkipped() bool { return f.skipped.Load() }

func (f *follower) runRound(index uint64) {
	if f.isSkipped() {
		return
	}
	start := time.Now()
	confirmed := f.confirm(index)
	f.members.recordDelay(f.id, time.Since(start))
	if !confirmed {
		f.skip()
	}
}

// skip ends the waits for the member, until it has caught up.
func (f *follower) skip() {
	wasSkipped := f.skipped.Swap(true)
	if !wasSkipped {
		f.rounds.release()
		f.rounds.goroutines.Go(f.awaitCatchUp)
	}
}

// awaitCatchUp keeps a request outstanding at all times, so that the leader learns within a round trip that the member
// has caught up. WaitReady relies on that.
func (f *follower) awaitCatchUp() {
	for caughtUp := false; !caughtUp && f.ctx.Err() == nil; {
		caughtUp = f.confirm(f.members.lastIndex())
	}
	f.skipped.Store(false)
}

// confirm reports whether the member confirms index within the timeout. A member that may still be running gets all of
// that time, whatever the errors.
func (f *follower) confirm(index uint64) bool {
	ctx, cancel := context.WithTimeout(f.ctx, timeout)
	defer cancel()
	for ctx.Err() == nil {
		if !f.isSkipped() && f.members.hasExited(ctx, f.id) {
			return false
		}
		err := f.members.awaitApplied(ctx, f.id, index)
		if err == nil {
			return true
		}
		if !errors.Is(err, rpc.ErrUnreachable) { // the pool paces its dials
			wait.Sleep(ctx, retryInterval)
		}
	}
	return false
}
