package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
)

// Reads serves reads of replicated maps, after waiting until the local state is recent enough.
type Reads struct {
	metadata     *group.Group
	member       *currentMember
	clock        clock.Source
	metrics      *metrics.Node
	stopped      <-chan struct{} // closed when the node shuts down
	usesBarriers bool            // a barrier may replace a read index; see maxReadIndexReaders
	isOnlyWriter bool            // the node has no port, so its replica cannot lag

	freshness freshness
	lease     readLease
	batcher   readIndexBatcher
	lastPair  atomic.Pointer[forward.Moment] // see HasAtMostTwoMembers
}

// Guarantee is the consistency that a read requires of the local replica. All conditions must hold.
type Guarantee struct {
	// Linearizable requires every write that was acknowledged before the call.
	Linearizable bool
	// Bounded requires every write that was acknowledged more than Staleness before the call.
	Bounded   bool
	Staleness time.Duration
}

// Read waits until this replica satisfies g, and then looks key up in a replicated map.
func (r *Reads) Read(ctx context.Context, t *fsm.Table, kind command.MapType, key string,
	g Guarantee) (group.Entry, error) {
	return r.metadata.Read(ctx, t, group.ReadOptions{Type: kind, Linearizable: g.Linearizable}, key,
		func() (int64, error) {
			at, err := r.Await(ctx, g)
			if err == nil {
				failpoint.At("read confirmed", r.clock)
			}
			return at, err
		})
}

// Await waits until this replica satisfies g. If a linearizable read used a read index, readTime is the
// cluster time that the leader sent with it, which [group.Group.Read] needs to check expiry; otherwise
// readTime is 0. Usually g is already satisfied, and Await returns without creating a context, which would
// cost more than the read.
func (r *Reads) Await(ctx context.Context, g Guarantee) (readTime int64, err error) {
	if r.isRecent(g) {
		return 0, nil
	}
	if g.Linearizable {
		return r.barrier(ctx) // barrier applies the default timeout more cheaply than a context
	}
	ctx, cancel := r.metadata.Writes.WithTimeout(ctx)
	defer cancel()
	ctx, stop := r.metadata.Writes.UntilQuorumLost(ctx)
	defer stop()
	err = r.catchUp(ctx)
	if err != nil && !errors.Is(err, errs.ErrClosed) {
		err = fmt.Errorf("%w: could not reach a quorum: %w", errs.ErrStale, err)
	}
	return 0, err
}

// isRecent reports whether this replica satisfies g without waiting.
func (r *Reads) isRecent(g Guarantee) bool {
	return !g.Linearizable && (!g.Bounded || (r.freshness.age(r) <= g.Staleness && r.metadata.Clock.Known()))
}

// catchUp is like [Reads.Barrier], but also ensures that the cluster time is known, which reads need to
// check expiry.
func (r *Reads) catchUp(ctx context.Context) error {
	if r.metadata.Clock.Known() {
		return r.Barrier(ctx)
	}
	return r.AwaitTimestamp(ctx)
}

// AwaitTimestamp waits until the leader has appended a new timestamp to the log, and this node has applied
// it.
func (r *Reads) AwaitTimestamp(ctx context.Context) error {
	if _, err := r.metadata.Writes.Barrier(ctx); err != nil {
		return err
	}
	r.metadata.State.Visibility.FinishReplay()
	return nil
}

// SeenCluster returns the ID of the last cluster whose entries local readers may have seen, or 0 if there is none.
// Unlike [Node.Cluster], it names the previous cluster until this node applies the log of the next.
func (r *Reads) SeenCluster() uint64 {
	cluster, _ := r.metadata.Seen()
	return uint64(cluster)
}

// freshness tracks the latest moment up to which this replica is known to hold all acknowledged writes.
type freshness struct{ latest atomic.Pointer[freshPoint] }

// A freshPoint is a moment up to which this replica is known to hold all acknowledged writes.
type freshPoint struct {
	forward.Moment
	resets uint64 // the value of [Reads.Resets] at that moment; a reset invalidates the point
}

// advance records that this replica holds every write that was acknowledged before m. resets is the value
// of [Reads.Resets] from before that was confirmed.
func (f *freshness) advance(m forward.Moment, resets uint64) {
	for {
		latest := f.latest.Load()
		isNewer := latest == nil || cmp.Or(cmp.Compare(resets, latest.resets), m.At.Compare(latest.At),
			cmp.Compare(m.Elapsed, latest.Elapsed)) > 0
		if !isNewer || f.latest.CompareAndSwap(latest, &freshPoint{m, resets}) {
			return
		}
	}
}

// age returns an upper bound on the replica's staleness, or the maximum duration if none is known.
func (f *freshness) age(r *Reads) time.Duration {
	m := f.latest.Load()
	if m == nil || m.resets != r.Resets() {
		return 1<<63 - 1
	}
	return since(r.clock, m.Moment)
}

// Resets returns how many times the local state has been reset, for example to make room for a snapshot.
// That can happen between a barrier and the read that follows it, so callers compare Resets before and
// after. If it is unchanged, the read saw a complete state.
func (r *Reads) Resets() uint64 { return r.metadata.State.Resets() }

// MaxSnapshot returns how many bytes of overwritten or deleted cache entries a point-in-time view of one
// map may keep alive.
func (r *Reads) MaxSnapshot() int64 { return r.metadata.Budget().Total / 10 }
