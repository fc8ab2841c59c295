package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/command"
	"github.com/inelpandzic/imdgo/internal/fault"
	"github.com/inelpandzic/imdgo/internal/group"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// ErrStale is returned if this replica cannot tell that its state is recent enough.
var ErrStale = errors.New("imdgo: stale")

// ErrOtherCluster is returned for a position in the log of another cluster.
var ErrOtherCluster = errors.New("the token belongs to another cluster, which may have lost all entries: drop the " +
	"token, and read again")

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
func (n *Node) Read(ctx context.Context, t *fsm.Table, kind command.MapType, key string,
	g Guarantee) (group.Entry, error) {
	return n.home.Read(ctx, t, group.Lookup{Type: kind, Linearizable: g.Linearizable}, key, func() (int64, error) {
		at, err := n.Await(ctx, g)
		if err == nil {
			fault.At("read confirmed", n.cfg.Clock)
		}
		return at, err
	})
}

// Page returns entries of a replicated map from this node's memory.
func (n *Node) Page(_ context.Context, l group.Lookup, want group.Selection) (group.Page, error) {
	page, whole := n.home.Page(n.Table(l.Map), l.Type, want)
	page.Next.Node = n.ID()
	if from := want.From; !whole ||
		from != (group.Cursor{}) && (from.Node != page.Next.Node || from.Resets != page.Next.Resets) {
		return group.Page{}, fmt.Errorf("%w: the cursor belongs to another node, or this node has received all "+
			"entries again: begin again", ErrStale)
	}
	return page, nil
}

// Await waits until a guarantee holds on this replica. With a data directory, it returns the time
// for which a linearizable read holds, see [group.Group.Read]. Usually the guarantee holds already.
// Then Await makes no context, which would take longer than the read.
func (n *Node) Await(ctx context.Context, g Guarantee) (at int64, err error) {
	if n.has(g.After) && n.isRecent(g) {
		return 0, nil
	}
	if g.Linearizable && g.After == (Position{}) {
		return n.mark(ctx) // the queue's own timeout costs less than a context with a deadline
	}
	ctx, cancel := n.home.Writes.Bound(ctx)
	defer cancel()
	if err := n.awaitPosition(ctx, g.After); err != nil {
		return 0, err
	}
	if g.Linearizable {
		return n.mark(ctx)
	}
	if n.isRecent(g) {
		return 0, nil
	}
	if err = n.catchUp(ctx); err != nil && !errors.Is(err, forward.ErrClosed) {
		err = fmt.Errorf("%w: this node could not reach a majority of the nodes: %w", ErrStale, err)
	}
	return 0, err
}

// isRecent reports whether a guarantee holds, apart from its position.
func (n *Node) isRecent(g Guarantee) bool {
	return !g.Linearizable && (!g.Bounded || n.fresh.age(n) <= g.Staleness && n.home.Clock.Known())
}

// catchUp is Mark for a read that goes by this node's clock. Until the node knows the time, it
// takes a stamp in the log.
func (n *Node) catchUp(ctx context.Context) error {
	if n.home.Clock.Known() {
		return n.Mark(ctx)
	}
	return n.AwaitStamp(ctx)
}

// has reports whether this replica has reached a position, and knows the time. Until a node knows
// the time, its reads miss all entries with a deadline.
func (n *Node) has(p Position) bool {
	m := n.member.Load()
	return p == (Position{}) || clusterOf(m) == p.Cluster && m != nil &&
		m.Home().HasApplied(p.Index) && n.home.Clock.Known()
}

// AwaitStamp waits for a newer time stamp in the log.
func (n *Node) AwaitStamp(ctx context.Context) error {
	_, err := n.home.Writes.Mark(ctx)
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
func (n *Node) awaitPosition(ctx context.Context, p Position) error {
	alive := uint64(0) // a cluster in which this node has reached a majority
	for !n.has(p) {
		var err error
		m := n.member.Load()
		switch cluster := clusterOf(m); {
		case ctx.Err() != nil:
			err = n.home.Writes.Unreached(ctx)
		case cluster == 0:
			err = n.home.Writes.Err()
			wait.Pause(ctx, positionPause)
		case cluster != p.Cluster && cluster == alive:
			err = fmt.Errorf("%w: %w", forward.ErrInvalid, ErrOtherCluster)
		case cluster != p.Cluster:
			err, alive = n.Mark(ctx), cluster
		case m.Home().AwaitApplied(ctx, p.Index) && !n.home.Clock.Known():
			err = n.catchUp(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Seen returns the position of the newest log entry that readers on this node may have seen.
func (n *Node) Seen() Position {
	cluster, index := n.home.Seen()
	p := Position{Cluster: uint64(cluster), Index: index}
	var parts []byte
	for _, q := range n.parts.All() {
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
		if latest != nil && !m.At.After(latest.At) || f.latest.CompareAndSwap(latest, &fresh{m, resets}) {
			return
		}
	}
}

// age returns how long ago the moment was. The clock of the process stands still while the machine
// is suspended. The node's clock may be wrong in other ways. The age is the larger of the two.
func (f *freshness) age(n *Node) time.Duration {
	m := f.latest.Load()
	if m == nil || m.resets != n.Resets() {
		return 1<<63 - 1
	}
	return max(time.Since(m.At), n.cfg.Clock.Elapsed()-m.Elapsed)
}
