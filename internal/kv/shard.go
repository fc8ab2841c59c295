package kv

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Shard is the part of a map in one Raft group: a whole replicated map, or one partition of a partitioned
// map.
type Shard struct {
	Store    *Store
	counters *Counters
	Table    *fsm.Table
	Target   command.Target
	Group    raftGroup
	position
	Part   *partition.Partition // nil in a replicated map
	Leases *lease.Client
	Err    error // set in a placeholder for an unavailable shard; see [Map.Route]

	pending *pendingSet

	opened        *openMap      // this process's registration of the map; nil if opened with [OpenExisting]
	metadata      *Shard        // the empty map in the metadata group that reserves the name; nil in a replicated map
	preparing     chan struct{} // a semaphore, held while a write runs prepare
	preparedEpoch atomic.Uint64 // the value of epoch() when prepare last succeeded; 0 if it must run again
}

// raftGroup is the metadata group or a partition.
type raftGroup interface {
	Do(ctx context.Context, size int, encode forward.Encode) (forward.Outcome, error)
	Page(ctx context.Context, l group.ReadOptions, want group.PageRequest) (group.Page, error)
	// MaxOperation returns the size in bytes of the largest operation.
	MaxOperation() int
	// DataID returns a number that changes when the group loses all its entries, or 0 if it is unknown.
	DataID() uint64
}

func newShard(s *Store, table *fsm.Table, target command.Target, group raftGroup) *Shard {
	return &Shard{
		Store:     s,
		counters:  s.Counters.getOrCreate(target.Name),
		Table:     table,
		Target:    target,
		Group:     group,
		position:  position{0, 1},
		pending:   &s.sharedOf(target.Name).pending,
		Leases:    s.node.Leases.MetadataClient(target.Name),
		preparing: make(chan struct{}, 1),
	}
}

// errNotDeclared means that the group lacks the options that the handle has declared, because the map
// was dropped or the group lost its state. The operation was not applied.
var errNotDeclared = errors.New("map options are not registered")

// Do submits an operation and waits for its result. op names the operation in errors. The first operation
// through a handle (an open [Map]) also waits until the map's options have been applied; see prepare.
func (s *Shard) Do(ctx context.Context, kind command.Kind, op string, size int,
	encode forward.Encode) (r command.Result, err error) {
	defer errs.Catch(s.Store.Fail, &err)
	r, err = s.submitDeclared(ctx, size, encode)
	s.count(kind, err)
	return r, errs.Wrap(op, s.Target.Name, err)
}

// count counts an operation for the metrics.
func (s *Shard) count(kind command.Kind, err error) {
	if err == nil {
		s.counters.Writes[kind].Add(1)
	} else if !errors.Is(err, errs.ErrSkipped) {
		s.Store.Counters.countFailure(err)
	}
}

func (s *Shard) submitDeclared(ctx context.Context, size int, encode forward.Encode) (command.Result, error) {
	if size > s.Group.MaxOperation() {
		return command.Result{}, s.tooLargeError(size)
	}
	if s.isPrepared() {
		if r, err := s.submit(ctx, size, encode); err != errNotDeclared {
			return r, err
		}
	}
	return s.prepareAndSubmit(ctx, size, encode)
}

func (s *Shard) submit(ctx context.Context, size int, encode forward.Encode) (command.Result, error) {
	outcome, err := s.Group.Do(ctx, size, encode)
	if err != nil {
		return command.Result{}, err
	}
	switch outcome.Code {
	case command.MapMismatch:
		known, _ := s.Table.Kind()
		return command.Result{}, mismatchError(known, s.Target.Type)
	case command.NotDeclared:
		s.preparedEpoch.Store(0)
		return command.Result{}, errNotDeclared
	case command.NotInteger:
		return command.Result{}, fmt.Errorf("%w: value is not an integer", errs.ErrMapMismatch)
	case command.SchemaMismatch:
		return command.Result{}, schemaError{uint32(outcome.Version), s.Target.Format.Schema()}
	case command.Overflow:
		return command.Result{}, errs.Invalidf("sum overflows the map's value type")
	case command.OutOfMemory:
		return command.Result{}, fmt.Errorf("%w: not enough memory can be freed by eviction", errs.ErrFull)
	case command.TooLarge:
		return command.Result{}, fmt.Errorf("%w: operation of %d bytes exceeds the memory budget or the map's limits",
			errs.ErrTooLarge, size)
	}
	return outcome.Result, nil
}

// prepareAndSubmit prepares the options and submits the operation. It retries if the options are lost
// between the two steps.
func (s *Shard) prepareAndSubmit(ctx context.Context, size int, encode forward.Encode) (command.Result, error) {
	if epoch := s.epoch(); !s.Target.Declared && !s.hasOptionsToPrepare() {
		s.preparedEpoch.Store(max(epoch, 1))
		if r, err := s.submit(ctx, size, encode); err != errNotDeclared {
			return r, err
		}
	}
	ctx, cancel := s.Store.WithTimeout(ctx)
	defer cancel()
	for rejected := false; ; rejected = true {
		if err := s.prepare(forward.WithOptional(ctx, false), rejected); err != nil {
			return command.Result{}, fmt.Errorf("registering the map's options: %w", errs.NotSent(err))
		}
		if r, err := s.submit(ctx, size, encode); err != errNotDeclared {
			return r, err
		}
	}
}

// hasOptionsToPrepare reports whether a handle that sets no options must still call prepare, because other
// handles have set some.
func (s *Shard) hasOptionsToPrepare() bool {
	return s.opened != nil && (!s.opened.isSettled() || s.Part != nil && s.opened.registration().HadOptions)
}

// prepare applies the options of the running processes to the shard, once per epoch. Concurrent writers
// wait, because an entry that is written without the map's TTL would never expire. rejected means that the
// group has just reported the options as missing, regardless of what the local replica shows.
func (s *Shard) prepare(ctx context.Context, rejected bool) error {
	select {
	case s.preparing <- struct{}{}:
		defer func() { <-s.preparing }()
	case <-ctx.Done():
		return errs.WithContext(ctx, errs.ErrTimeout)
	}
	if s.isPrepared() {
		return nil
	}
	epoch := s.epoch()
	if s.opened != nil && (rejected || s.Target.Declared && s.Part == nil || !s.opened.isSettled()) {
		if err := s.opened.settle(ctx); err != nil {
			return err
		}
	}
	if s.Part != nil {
		id := fsm.MapID{Name: s.Target.Name, Type: s.metadata.Target.Type}
		if err := s.Store.pushOptions(ctx, id, s.Part, s.total); err != nil {
			return err
		}
	}
	if s.epoch() == epoch {
		s.preparedEpoch.Store(epoch)
	}
	return nil
}

// isPrepared reports whether writes can skip prepare. Handles prepare once per epoch; see [Shard.epoch].
// The exception is a replicated map for which this process has no options. It prepares only once, because the
// registry is in the same Raft group as the map.
func (s *Shard) isPrepared() bool {
	epoch := s.preparedEpoch.Load()
	onlyOnce := s.Part == nil && !s.opened.withOptions(s.Target).Declared
	return epoch != 0 && (onlyOnce || epoch == s.epoch())
}

// epoch returns a number that changes when the shard may have lost its options: the group has lost
// its state, or a partitioned map was dropped. It returns 0 if the group's cluster is unknown.
func (s *Shard) epoch() uint64 {
	cluster := s.Group.DataID()
	if cluster == 0 || s.Part == nil {
		return cluster
	}
	return cluster + uint64(s.metadata.Table.Epoch())
}

// tooLargeError returns the error for an operation that exceeds the group's maximum size.
func (s *Shard) tooLargeError(size int) error {
	limit, reason := s.Group.MaxOperation(), ""
	if limit < command.MaxContent {
		reason = fmt.Sprintf(", a limit set by the memory budget of member %q",
			s.Store.node.Monitor.Stats().BudgetMember)
	}
	return fmt.Errorf("%w: operation is at least %d bytes (max %d)%s; split the entries into "+
		"several calls, or store smaller values", errs.ErrTooLarge, size, limit, reason)
}
