package checkin

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Suppose that node A invalidates tea, which is in partition 3, and then checks in. Node B sees the check-in, which is
// in the metadata log. But B's replica of partition 3 is cut off, and still holds the old price. By the check-ins
// alone, B would trust that entry until its TTL.
//
// So B counts a check-in for a partition only after catching up with that partition. The time up to which it has done
// so is the partition's watermark. If B cannot catch up, the watermark stays behind, and B reloads the partition's
// entries within a minute.

// A Partition is a Raft group whose replicas can lag behind the check-ins, which are in the metadata group.
type Partition interface {
	// CatchUp makes all later reads on this node include the writes that the partition acknowledged before the call.
	CatchUp(ctx context.Context) error
	// UpdateContact returns when this node last knew the partition's leader to be reachable.
	UpdateContact() time.Time
}

// Watermarks tracks up to which time this node's reads of each partition include all invalidations. It costs
// nothing until that is first needed. It is safe for concurrent use.
type Watermarks struct {
	Node    Node
	Closing context.Context
	Go      func(func()) bool // starts a goroutine, which stops when Closing is canceled

	start sync.Once
	mu    sync.Mutex
	all   []*Watermark
}

// A Watermark is the part of [Watermarks] for one partition.
type Watermark struct {
	node      Node
	partition Partition
	activate  func()
	last      atomic.Pointer[evidence] // nil until the first call of Through
}

// evidence states that reads include all invalidations that were made in a cluster before a time.
type evidence struct {
	cluster   uint64
	through   int64
	isAssumed bool // from the contact with the leader, which does not rule out lag
}

// Of returns the watermark of a partition.
func (ws *Watermarks) Of(p Partition) *Watermark {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if i := slices.IndexFunc(ws.all, func(w *Watermark) bool { return w.partition == p }); i >= 0 {
		return ws.all[i]
	}
	w := &Watermark{node: ws.Node, partition: p, activate: ws.activate}
	ws.all = append(ws.all, w)
	return w
}

func (ws *Watermarks) activate() {
	ws.start.Do(func() {
		ws.Go(func() { wait.Every(ws.Closing, tick, ws.Renew) })
	})
}

// Renew renews the watermarks that are in use and due.
func (ws *Watermarks) Renew(ctx context.Context) {
	// Read the check-ins before catching up. Each invalidation that they cover is committed by now, so CatchUp includes
	// it. In the other order, a check-in could cover one that was committed after CatchUp.
	next := &evidence{cluster: ws.Node.Cluster(), through: ws.Node.Coverage().Through}
	due := ws.due(next)
	if len(due) == 0 || ws.Node.Outage() != 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	panics.ForEach(due, func(_ int, w *Watermark) error {
		err := w.partition.CatchUp(ctx)
		if err == nil { // otherwise the evidence ages, which is all that a failure means
			w.last.Store(next)
		}
		return err
	})
}

func (ws *Watermarks) due(next *evidence) (due []*Watermark) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for _, w := range ws.all {
		last := w.last.Load()
		if last == nil || last.cluster != next.cluster {
			continue
		}
		if last.isAssumed || isLaterInterval(next.through, last.through) {
			due = append(due, w)
		}
	}
	return due
}

// Through returns the time before which this node's reads of the partition include all invalidations, except for those
// that gaps have lost.
func (w *Watermark) Through() int64 {
	cluster := w.node.Cluster()
	last := w.last.Load()
	if last != nil && last.cluster == cluster {
		return last.through
	}
	// A node that has just started has no watermark. If that put its entries in doubt, each rolling restart would
	// reload them from the database. So assume that the replica was current when it last heard from its leader.
	silence := time.Since(w.partition.UpdateContact())
	assumed := &evidence{cluster: cluster, through: w.node.Coverage().Through - int64(silence), isAssumed: true}
	w.last.CompareAndSwap(last, assumed)
	w.activate()
	return assumed.through
}
