package partition

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Partition is one partition as this node sees it. The node may have a replica of it or not.
type Partition struct {
	*group.Group
	of     *Partitions
	number uint16              // of the group; the home group has number 0
	newest atomic.Pointer[row] // the newest row that this node has followed; nil: none yet
	hint   atomic.Uint32       // the place among the voters of the next one to ask
	asking atomic.Pointer[asking]
	demand demand
	tables sync.Map    // from the names of maps to their tables
	holds  atomic.Bool // this node has a whole copy, or begins a generation with it
	// when the node began to follow the next row, in nanoseconds since 1970; 0: it has followed all
	// rows
	begins atomic.Int64
	ended  atomic.Uint64 // the last generation whose replica has ended for good
	kept   atomic.Uint64 // the generation of the copy from the last incarnation; 0: none
	turn   chan struct{} // has a token while a replica begins or ends; a mutex would stop the time of a synctest bubble
}

// asking is the time in which this node asks the voters of one generation.
type asking struct {
	context.Context
	end context.CancelFunc
}

// askAgain ends the requests to the former voters, because one of them may be slow.
func (p *Partition) askAgain() {
	ctx, end := context.WithCancel(context.Background())
	if former := p.asking.Swap(&asking{ctx, end}); former != nil {
		former.end()
	}
}

// attempt returns the context for a request to a node. It ends with the generation.
func (p *Partition) attempt(ctx context.Context, node string, timeout time.Duration) (context.Context, func()) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	stop := panics.AfterEnd(p.of.cfg.Fail, p.asking.Load().Context, cancel)
	if r := p.newest.Load(); r != nil && !r.isHeldBy(node) { // the caller has chosen the node just before
		cancel()
	}
	if p.Writes.FailFast(ctx) != nil && p.of.isUnreachable(node) {
		cancel()
	}
	return ctx, func() { stop(); cancel() }
}

// isUnreachable reports whether the health table considers a node dead or unreachable.
func (p *Partitions) isUnreachable(node string) bool {
	m := p.member.Load()
	if m == nil {
		return true
	}
	row := m.Roster.Table().Row(string(serverOf(node)))
	return row.Error != "" || !row.IsMember()
}

// knows reports whether a server may send this node messages about the partition: a voter of the
// newest generation.
func (p *Partition) knows(_ context.Context, server raft.ServerID, _ bool) bool {
	r := p.newest.Load()
	return r != nil && r.isHeldBy(string(server))
}

// leader returns the node that probably leads the partition.
func (p *Partition) leader() (forward.Leader, bool) {
	m, r := p.of.member.Load(), p.newest.Load()
	if m == nil || r == nil {
		return forward.Leader{}, false
	}
	from := origin{p, m, r.Epoch}
	if l, ok := p.KnownLeader(); ok {
		return forward.Leader{Addr: l.Addr, Incarnation: l.Incarnation, Origin: from}, true
	}
	addr, incarnation, err := addressOf(r.voter(m, int(p.hint.Load())))
	return forward.Leader{Addr: addr, Incarnation: incarnation, Origin: from}, err == nil
}

// origin sends the operations of this node. It implements [forward.Origin].
type origin struct {
	*Partition
	member     *membership.Member
	generation uint64 // the leader of another generation counts as another leader
}

// OriginID implements [forward.Origin].
func (o origin) OriginID() uint64 { return o.Partition.Origin }

// Leads implements [forward.Origin].
func (o origin) Leads(leader transport.Incarnation) bool {
	return leader == o.member.Home().Incarnation
}

// Submit implements [forward.Origin].
func (o origin) Submit(batch command.Batch, refuse func(command.Rejection)) {
	if r := o.Replica(); r != nil {
		r.Submit(batch, refuse)
	} else {
		refuse(command.NotLeader)
	}
}

// Hub implements [forward.Origin].
func (o origin) Hub(leader transport.Incarnation) (*rpc.Hub, rpc.Recipient) {
	return o.member.Hub(), rpc.Recipient{Incarnation: leader, Group: o.number, Kind: forward.Kind}
}

// lock waits until no replica begins or ends.
func (p *Partition) lock() { p.turn <- struct{}{} }

func (p *Partition) unlock() { <-p.turn }

// Do has one operation applied, see [forward.Queue.Do].
func (p *Partition) Do(ctx context.Context, size int, encode forward.Encode) (forward.Outcome, error) {
	return p.Writes.Do(ctx, size, encode)
}

// Cluster returns a number that changes when the partition has lost all entries. 0: not known.
func (p *Partition) Cluster() uint64 {
	m, r := p.of.member.Load(), p.newest.Load()
	if m == nil || r == nil {
		return 0
	}
	return uint64(m.Home().Cluster()) + uint64(r.LossCount)
}

// Holds reports whether this node has a copy of the partition.
func (p *Partition) Holds() bool { return p.holds.Load() }

// voter returns the voter to ask after some refusals. Behind a bad link, no refusal would ever
// come. A voter there does not stay the leader, see [look.apart].
func (r *row) voter(m *membership.Member, refusals int) string {
	first, v := r.Voters[0], r.Voters[refusals%len(r.Voters)]
	if v != first && m != nil && m.Roster.Avoids(serverOf(v)) && !m.Roster.Avoids(serverOf(first)) {
		return first
	}
	return v
}

// demand tracks the evictions of this node's replica. Times are in nanoseconds since 1970.
type demand struct {
	evictions atomic.Uint64
	evicted   atomic.Int64 // when evictions last changed

	usedWhenFull atomic.Int64 // the size of the replica at that time, in bytes
	used         atomic.Int64 // its size at the last report
}

// leaveCluster forgets the row. kept is the generation of the copy that stays, 0 if none does.
func (p *Partition) leaveCluster(kept uint64) {
	p.kept.Store(kept)
	p.holds.Store(false)
	p.ended.Store(0)
	p.newest.Store(nil)
	p.LeaderChanged()
}
