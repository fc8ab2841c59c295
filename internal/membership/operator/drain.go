package operator

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// maxDrainDuration is how long a drained member stays out of service if its process keeps running.
	maxDrainDuration = 15 * time.Minute
	// drainInterval is how often a drained member checks whether it has regained the leadership or a
	// partition replica.
	drainInterval = 250 * time.Millisecond
	// drainLockKey is the key of the drainRecord in the replicated state. The zero byte keeps it apart from
	// users' names.
	drainLockKey = "\x00drain"
	// maxRecordSize is the maximum size of an encoded drainRecord.
	maxRecordSize = 64 << 10
)

// drain is the state of a member that an operator is taking out of service.
type drain struct {
	expiry      time.Time   // when the drain expires; zero while the member waits for the drain lock
	transferred atomic.Bool // the leadership and all replicas have been transferred
}

// drainRecord names the holder of the drain lock, which makes members drain one at a time. The record is
// replicated, so every leader knows it, and if two members try to acquire the lock concurrently, only one
// succeeds.
//
// The lock is free as soon as its holder is no longer drained. It therefore never needs to be released,
// whether the holder closes, crashes, restarts or keeps running.
type drainRecord struct {
	Member transport.NodeID `msgpack:"member"`
	Since  time.Time        `msgpack:"since"` // when it acquired the lock
}

// CheckInService returns an error while an operator keeps this node out of service; see [Operator.Drain].
func (op *Operator) CheckInService() error {
	if d := op.drain.Load(); d != nil && !d.expiry.IsZero() {
		return fmt.Errorf("node was drained and is out of service until %s UTC",
			d.expiry.UTC().Format(time.TimeOnly))
	}
	return nil
}

// DrainRequested reports whether a drain of this node is pending, running or complete.
func (op *Operator) DrainRequested() bool { return op.drain.Load() != nil }

// HandleDrain acquires the drain lock and takes this node out of service. It returns an error until the
// node has transferred its leadership and partition replicas, so the caller must retry.
func (op *Operator) HandleDrain(ctx context.Context, target transport.NodeID) error {
	if target != op.metadata.ID() {
		return Rejectf("node %s has exited, and its address now belongs to %s", target, op.metadata.ID())
	}
	// Mark the node as draining before acquiring the lock. Otherwise another member could poll it in
	// between, see that the holder is not draining, and conclude that the lock is free.
	if op.drain.CompareAndSwap(nil, new(drain)) {
		if err := op.acquireDrainLock(ctx); err != nil {
			op.drain.Store(nil)
			return err
		}
		d := &drain{expiry: op.cfg.Now().Add(maxDrainDuration)}
		op.drain.Store(d)
		op.cfg.Log.Warn("draining node", "event", "member_drained", "until", d.expiry)
		op.drains <- d
	}
	switch d := op.drain.Load(); {
	case d == nil || d.expiry.IsZero():
		return errors.New("node is waiting for the drain lock")
	case !d.transferred.Load():
		return errors.New("node is still transferring its leadership and replicas")
	}
	return nil
}

// Run transfers this node's leadership and partition replicas to other members while it is drained. It
// does so repeatedly, because the node may be elected again when a leader dies. A drain lasts until ctx is
// done, or for maxDrainDuration.
//
// A drain also stops if another member acquires the drain lock. Scenario: this node is drained, and then
// isolated by a network partition. The cluster removes it and drains another member. Later, this node
// rejoins.
func (op *Operator) Run(ctx context.Context) {
	elapsed := op.metadata.Clock().Source.Elapsed // includes time in which the process was suspended
	for {
		var d *drain
		select {
		case d = <-op.drains:
		case <-ctx.Done():
			return
		}
		start := elapsed()
		for elapsed()-start < maxDrainDuration && op.holdsDrainLock() {
			if ctx.Err() != nil {
				return // a closing node does not return to service
			}
			d.transferred.Store(op.cfg.HandOver(ctx))
			wait.Sleep(ctx, drainInterval)
		}
		op.drain.Store(nil)
		op.cfg.Log.Warn("drain expired; returning to service", "event", "drain_expired")
	}
}

// loadDrainRecord returns this node's view of the drainRecord and its version, which is 0 if there is no record.
func (op *Operator) loadDrainRecord() (t drainRecord, version uint64, err error) {
	b, version := op.metadata.Record(drainLockKey).Load()
	if version == 0 {
		return t, 0, nil
	}
	if err := value.Unmarshal(b, maxRecordSize, &t); err != nil {
		return t, 0, fmt.Errorf("decoding drain record: %w", err)
	}
	return t, version, nil
}

// holdsDrainLock reports whether this node still holds the drain lock, that is, no other member has
// acquired it since.
func (op *Operator) holdsDrainLock() bool {
	t, version, _ := op.loadDrainRecord()
	return version == 0 || t.Member == op.metadata.ID()
}

// acquireDrainLock tries to acquire the drain lock. It returns nil if this node may drain now.
func (op *Operator) acquireDrainLock(ctx context.Context) error {
	latest, version, err := op.loadDrainRecord()
	if err == nil {
		err = op.checkDrainLockFree(ctx, latest)
	}
	if err != nil {
		return err
	}
	// The member that checkOtherInService finds may start to drain right after the check. It then changes the
	// record's version, so this node's request for the lock fails.
	if err := op.checkOtherInService(ctx); err != nil {
		return err
	}
	if op.metadata.IsLeader() {
		return op.HandleDrainLock(ctx, op.metadata.ID(), version)
	}
	leader, ok := op.metadata.Leader()
	if !ok {
		return errs.ErrNoLeader
	}
	return op.cfg.Peers.RequestDrainLock(ctx, leader.Addr, version)
}

// HandleDrainLock grants the drain lock to member, provided that the drainRecord is still at the version
// that the member read. Only the leader may call it.
func (op *Operator) HandleDrainLock(ctx context.Context, member transport.NodeID, version uint64) error {
	b, err := value.Marshal(drainRecord{member, op.cfg.Now()})
	if err != nil {
		return err
	}
	replaced, err := op.metadata.Record(drainLockKey).Replace(ctx, version, b)
	switch {
	case err != nil:
		return fmt.Errorf("updating drain record: %w", err)
	case !replaced:
		return errors.New("another member started draining first")
	}
	return nil
}

// checkDrainLockFree returns an error if the member named in t still holds the drain lock. An unresponsive
// holder is assumed to be drained until the cluster removes it.
func (op *Operator) checkDrainLockFree(ctx context.Context, t drainRecord) error {
	addr, incarnation, err := t.Member.Split()
	if err != nil || addr == op.metadata.Name || !op.metadata.Servers().Contains(t.Member) {
		return nil
	}
	advice := "stop its process first"
	if r, err := op.cfg.Peers.Status(ctx, addr); err != nil && !errors.Is(err, transport.ErrRefused) {
		advice = "it is unreachable, so remove it if its process has exited"
	} else if err != nil || r.Incarnation != incarnation || !r.DrainRequested {
		return nil
	}
	return fmt.Errorf("%s has been out of service since %s UTC: %s", t.Member, t.Since.UTC().Format(time.TimeOnly),
		advice)
}

// checkOtherInService returns an error unless another member is in service. The error is permanent only if
// no other process responds: one that does respond may have just restarted, and will be in service soon.
func (op *Operator) checkOtherInService(ctx context.Context) error {
	err := Rejectf("no other member is reachable: start one first, or close the node")
	for _, r := range op.cfg.Peers.Statuses(ctx) {
		switch {
		case r.Incarnation == op.metadata.Incarnation:
		case r.Cluster == op.metadata.Cluster() && !r.OutOfService:
			return nil
		default:
			err = errors.New("no other member is in service")
		}
	}
	return err
}
