package node

import (
	"cmp"
	"context"
	"encoding/binary"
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
	"github.com/inelpandzic/imdgo/internal/wait"
)

// ErrOtherCluster is returned for a position in the log of another cluster.
var ErrOtherCluster = errors.New("the bookmark belongs to another cluster, which may have lost all entries: drop the " +
	"bookmark, and read again")

// Position is a position in the log of one cluster. The zero Position is before all entries.
type Position struct {
	Cluster uint64
	Index   uint64
	Parts   Parts
}

// Partition returns the position in the log of one partition, 0 if there is none.
func (p Position) Partition(number int) uint64 { return p.Parts.at(number) }

// Parts has the positions in the logs of all partitions: eight bytes for each of them. It is text,
// so that positions can be compared.
type Parts string

// Max returns the later position in each partition.
func (p Parts) Max(other Parts) Parts {
	if len(p) < len(other) {
		p, other = other, p
	}
	var latest []byte
	for i := range len(p) / 8 {
		latest = binary.BigEndian.AppendUint64(latest, max(p.at(i), other.at(i)))
	}
	return Parts(latest)
}

func (p Parts) at(number int) uint64 {
	if len(p) < 8*number+8 {
		return 0
	}
	return binary.BigEndian.Uint64([]byte(p[8*number:]))
}

// Reads reads replicated maps, and waits until this node's state is recent enough.
type Reads struct {
	node   *Node
	home   *group.Group
	fresh  freshness
	lease  readLease
	shared sharedReads
}

// Guarantee is the condition under which a read may use this replica's state. All parts must hold.
type Guarantee struct {
	// Linearizable means that the replica has everything that was acknowledged before the call.
	Linearizable bool
	// After is a position that the replica must have reached.
	After Position
	// If Bounded is set, the replica has everything that was acknowledged more than Staleness
	// before the call.
	Bounded   bool
	Staleness time.Duration
}

// Read returns the entry under a key of a replicated map, when a guarantee holds.
func (r *Reads) Read(ctx context.Context, t *fsm.Table, kind command.MapType, key string,
	g Guarantee) (group.Entry, error) {
	return r.home.Read(ctx, t, group.Lookup{Type: kind, Linearizable: g.Linearizable}, key, func() (int64, error) {
		at, err := r.Await(ctx, g)
		if err == nil {
			failpoint.At("read confirmed", r.node.cfg.Clock)
		}
		return at, err
	})
}

// Await waits until a guarantee holds on this replica. With a data directory, it returns the time
// for which a linearizable read holds, see [group.Group.Read]. Usually the guarantee holds already.
// Then Await makes no context, which would take longer than the read.
func (r *Reads) Await(ctx context.Context, g Guarantee) (at int64, err error) {
	if r.has(g.After) && r.isRecent(g) {
		return 0, nil
	}
	if g.Linearizable && g.After == (Position{}) {
		return r.mark(ctx) // the queue's own timeout costs less than a context with a deadline
	}
	ctx, cancel := r.home.Writes.Bound(ctx)
	defer cancel()
	ctx, stop := r.home.Writes.UntilQuorumLost(ctx)
	defer stop()
	if err := r.awaitPosition(ctx, g.After); err != nil {
		return 0, err
	}
	if g.Linearizable {
		return r.mark(ctx)
	}
	if r.isRecent(g) {
		return 0, nil
	}
	if err = r.catchUp(ctx); err != nil && !errors.Is(err, errs.ErrClosed) {
		err = fmt.Errorf("%w: this node could not reach a majority of the nodes: %w", errs.ErrStale, err)
	}
	return 0, err
}

// isRecent reports whether a guarantee holds, apart from its position.
func (r *Reads) isRecent(g Guarantee) bool {
	return !g.Linearizable && (!g.Bounded || r.fresh.age(r) <= g.Staleness && r.home.Clock.Known())
}

// catchUp is Mark for a read that goes by this node's clock. Until the node knows the time, it
// takes a stamp in the log.
func (r *Reads) catchUp(ctx context.Context) error {
	if r.home.Clock.Known() {
		return r.Mark(ctx)
	}
	return r.AwaitStamp(ctx)
}

// has reports whether this replica has reached a position, and knows the time. Until a node knows
// the time, its reads miss all entries with a deadline.
func (r *Reads) has(p Position) bool {
	m := r.node.member.Load()
	return p == (Position{}) || clusterOf(m) == p.Cluster && m != nil &&
		m.Home().HasApplied(p.Index) && r.home.Clock.Known()
}

// AwaitStamp waits for a newer time stamp in the log.
func (r *Reads) AwaitStamp(ctx context.Context) error {
	_, err := r.home.Writes.Mark(ctx)
	return err
}

// positionPause is the time between two looks while this node has no replica, or no cluster.
const positionPause = 5 * time.Millisecond

// awaitPosition waits until this node has a position, see has.
//
// A position in another cluster is an error only if this node's own cluster still has a majority.
// The schedule: this node is cut off, and the others lose their memory and form the next cluster. A
// caller has a position in that one. After an error, the caller would read here without the
// position, and see an old value.
func (r *Reads) awaitPosition(ctx context.Context, p Position) error {
	alive := uint64(0) // a cluster in which this node has reached a majority
	for !r.has(p) {
		var err error
		m := r.node.member.Load()
		switch cluster := clusterOf(m); {
		case ctx.Err() != nil:
			err = r.home.Writes.Unreached(ctx)
		case cluster == 0:
			err = r.home.Writes.Err()
			wait.Pause(ctx, positionPause)
		case cluster != p.Cluster && cluster == alive:
			err = fmt.Errorf("%w: %w", errs.ErrInvalid, ErrOtherCluster)
		case cluster != p.Cluster:
			err, alive = r.Mark(ctx), cluster
		case m.Home().AwaitApplied(ctx, p.Index) && !r.home.Clock.Known():
			err = r.catchUp(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Seen returns the position of the newest log entry that readers on this node may have seen.
func (r *Reads) Seen() Position {
	cluster, index := r.home.Seen()
	p := Position{Cluster: uint64(cluster), Index: index}
	var parts []byte
	for _, q := range r.node.parts.All() {
		_, index := q.Seen()
		parts = binary.BigEndian.AppendUint64(parts, index)
	}
	p.Parts = Parts(parts)
	return p
}

// freshness is the newest moment for which this replica is known to have everything that was
// acknowledged before it.
type freshness struct{ latest atomic.Pointer[fresh] }

type fresh struct {
	forward.Moment
	resets uint64 // see Resets
}

// moment returns the present moment.
func moment(c clock.Source) forward.Moment {
	return forward.Moment{At: time.Now(), Elapsed: c.Elapsed()}
}

// reached records that this replica has everything that was acknowledged before a moment.
func (f *freshness) reached(m forward.Moment, resets uint64) {
	for {
		latest := f.latest.Load()
		isNewer := latest == nil || cmp.Or(cmp.Compare(resets, latest.resets), m.At.Compare(latest.At),
			cmp.Compare(m.Elapsed, latest.Elapsed)) > 0
		if !isNewer || f.latest.CompareAndSwap(latest, &fresh{m, resets}) {
			return
		}
	}
}

// age returns how long ago the moment was.
func (f *freshness) age(r *Reads) time.Duration {
	m := f.latest.Load()
	if m == nil || m.resets != r.Resets() {
		return 1<<63 - 1
	}
	return r.node.Since(m.Moment)
}

// Resets returns how often this replica has lost its state. If two calls return the same number, a
// read between them saw a whole state. The state may be dropped after Mark has returned, and
// before its caller reads.
func (r *Reads) Resets() uint64 { return r.home.State.Resets() }

// MaxSnapshot returns how many bytes of old entries a snapshot of one map may retain.
func (r *Reads) MaxSnapshot() int64 { return r.node.MemoryBudget() / 10 }
