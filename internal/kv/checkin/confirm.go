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

// A Partition is a Raft group whose replicas can lag behind the check-ins, which are in the metadata group.
type Partition interface {
	// CatchUp makes all later reads on this node include the writes that the partition acknowledged before the call.
	CatchUp(ctx context.Context) error
	// UpdateContact returns when this node last knew the partition's leader to be reachable.
	UpdateContact() time.Time
}

// Confirmations tracks up to which time this node's reads of each partition include all invalidations. It costs
// nothing until that is first needed. It is safe for concurrent use.
type Confirmations struct {
	Node    Node
	Closing context.Context
	Go      func(func()) bool // starts a goroutine, which stops when Closing is canceled

	start sync.Once
	mu    sync.Mutex
	all   []*Confirmation
}

// A Confirmation is the part of [Confirmations] for one partition.
type Confirmation struct {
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

// Of returns the confirmation of a partition.
func (cs *Confirmations) Of(p Partition) *Confirmation {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if i := slices.IndexFunc(cs.all, func(c *Confirmation) bool { return c.partition == p }); i >= 0 {
		return cs.all[i]
	}
	c := &Confirmation{node: cs.Node, partition: p, activate: cs.activate}
	cs.all = append(cs.all, c)
	return c
}

func (cs *Confirmations) activate() {
	cs.start.Do(func() {
		cs.Go(func() { wait.Every(cs.Closing, tick, cs.Renew) })
	})
}

// Renew renews the confirmations that are in use and due.
func (cs *Confirmations) Renew(ctx context.Context) {
	// The time is read first. An invalidation that a check-in covers was committed before that check-in, and so before
	// the reads below.
	next := &evidence{cluster: cs.Node.Cluster(), through: cs.Node.Coverage().Through}
	due := cs.due(next)
	if len(due) == 0 || cs.Node.Outage() != 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	panics.ForEach(due, func(_ int, c *Confirmation) error {
		err := c.partition.CatchUp(ctx)
		if err == nil { // otherwise the evidence ages, which is all that a failure means
			c.last.Store(next)
		}
		return err
	})
}

func (cs *Confirmations) due(next *evidence) (due []*Confirmation) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, c := range cs.all {
		last := c.last.Load()
		if last == nil || last.cluster != next.cluster {
			continue
		}
		if last.isAssumed || isLaterInterval(next.through, last.through) {
			due = append(due, c)
		}
	}
	return due
}

// Through returns the time before which this node's reads of the partition include all invalidations, gaps apart.
func (c *Confirmation) Through() int64 {
	cluster := c.node.Cluster()
	last := c.last.Load()
	if last != nil && last.cluster == cluster {
		return last.through
	}
	// The first read cannot wait for a confirmation, and must not reload, or each rolling restart would.
	silence := time.Since(c.partition.UpdateContact())
	assumed := &evidence{cluster: cluster, through: c.node.Coverage().Through - int64(silence), isAssumed: true}
	c.last.CompareAndSwap(last, assumed)
	c.activate()
	return assumed.through
}
