package registry

import (
	"context"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Group is the Raft group that a [Preparer] admits writes to.
type Group interface {
	// DataID returns a number that changes when the group loses all its entries, or 0 if it is unknown.
	DataID() uint64
}

// A Preparer makes sure that a Raft group has a map's options before one handle writes to it. An entry that is written
// without the map's TTL would never expire.
type Preparer struct {
	opened   *Map // nil if the handle declares nothing
	declared bool // the handle's writes require options; see [command.Target]
	group    Group
	metadata *metadataGroup
	part     *PartitionCopy // nil in a replicated map, whose options are in the same group as its entries

	preparing     wait.Mutex    // held while a write runs Prepare
	preparedEpoch atomic.Uint64 // the value of epoch() when Prepare last succeeded; 0 if it must run again
}

// A PartitionCopy describes where the options of a partitioned map are copied from and to.
type PartitionCopy struct {
	ID          fsm.MapID  // the empty map in the metadata group that reserves the name
	Reservation *fsm.Table // the table of that map
	Partition   Partition
	Count       int // the number of partitions
}

// NewPreparer returns the preparer for a handle's writes to the metadata group. opened may be nil. declared reports
// whether the handle itself requires options.
func (c *Client) NewPreparer(opened *Map, declared bool, g Group) *Preparer {
	return &Preparer{opened: opened, declared: declared, group: g, metadata: c.metadata}
}

// NewPartitionPreparer is like [Client.NewPreparer], for the writes to a partition.
func (c *Client) NewPartitionPreparer(opened *Map, declared bool, g Group, part PartitionCopy) *Preparer {
	p := c.NewPreparer(opened, declared, g)
	p.part = &part
	// A handle that declares nothing has no options to register. If the partition lacks the map's options, it
	// rejects the write.
	if opened == nil {
		p.preparedEpoch.Store(p.epoch())
	}
	return p
}

// IsPrepared reports whether writes can skip Prepare. Handles prepare once per epoch; see [Preparer.epoch].
// The exception is a replicated map for which this process has no options. It prepares only once, because the
// registry is in the same Raft group as the map.
func (p *Preparer) IsPrepared() bool {
	epoch := p.preparedEpoch.Load()
	onlyOnce := p.part == nil && !p.declared && !p.opened.declaresOptions()
	return epoch != 0 && (onlyOnce || epoch == p.epoch())
}

// TryPrepare is a Prepare that does not wait. It succeeds if no handle has options that the group may lack.
func (p *Preparer) TryPrepare() bool {
	epoch := p.epoch()
	if p.declared || p.hasOptionsToPrepare() {
		return false
	}
	p.preparedEpoch.Store(max(epoch, 1))
	return true
}

// hasOptionsToPrepare reports whether a handle that sets no options must still call Prepare, because other
// handles have set some.
func (p *Preparer) hasOptionsToPrepare() bool {
	if p.opened == nil {
		return false
	}
	return !p.opened.isSettled() || (p.part != nil && p.opened.registration().HadOptions)
}

// Prepare applies the options of the running processes to the group, once per epoch. Concurrent writers
// wait. rejected means that the group has just reported the options as missing, regardless of what the local
// replica shows.
func (p *Preparer) Prepare(ctx context.Context, rejected bool) error {
	if err := p.preparing.Lock(ctx); err != nil {
		return errs.WithCause(errs.ErrTimeout, err)
	}
	defer p.preparing.Unlock()
	if p.IsPrepared() {
		return nil
	}
	epoch := p.epoch()
	mustSettle := rejected || (p.declared && p.part == nil)
	if p.opened != nil && (mustSettle || !p.opened.isSettled()) {
		if err := p.opened.settle(ctx); err != nil {
			return err
		}
	}
	if p.part != nil {
		if err := p.metadata.pushOptions(ctx, p.part.ID, p.part.Partition, p.part.Count); err != nil {
			return err
		}
	}
	if p.epoch() == epoch {
		p.preparedEpoch.Store(epoch)
	}
	return nil
}

// Reset records that the group has rejected a write because it lacks the options.
func (p *Preparer) Reset() { p.preparedEpoch.Store(0) }

// epoch returns a number that changes when the group may have lost the options: it has lost
// its state, or a partitioned map was dropped. It returns 0 if the group's cluster is unknown.
func (p *Preparer) epoch() uint64 {
	id := p.group.DataID()
	if id == 0 || p.part == nil {
		return id
	}
	return id + uint64(p.part.Reservation.Epoch())
}
