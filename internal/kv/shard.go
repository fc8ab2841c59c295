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
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Shard is a map in one Raft group: a whole replicated map, or a part of a partitioned one.
type Shard struct {
	Store  *Store
	usage  *Counters
	Table  *fsm.Table
	Target command.Target
	Group  raftGroup
	position
	Part   *partition.Partition // nil: every node has the entries
	Claims *lease.Client
	Err    error // why the real shard is unavailable, if this is a substitute; see [Map.Route]

	pending *pendingSet

	declare   []command.Option
	declaring chan struct{} // has a token while a write applies the options
	declared  atomic.Uint64 // the cluster in which the options have been applied; 0: none
}

// raftGroup is the home group, or a partition.
type raftGroup interface {
	Do(ctx context.Context, size int, encode forward.Encode) (forward.Outcome, error)
	Page(ctx context.Context, l group.Lookup, want group.Selection) (group.Page, error)
	// MaxOperation returns the size in bytes of the largest operation.
	MaxOperation() int
	// Cluster returns a number that changes when the group has lost all entries. 0: not known.
	Cluster() uint64
}

func newShard(c *Store, table *fsm.Table, target command.Target, group raftGroup, declare []command.Option) *Shard {
	return &Shard{
		Store:     c,
		usage:     c.Usages.of(target.Name),
		Table:     table,
		Target:    target,
		Group:     group,
		position:  position{0, 1},
		pending:   &c.sharedOf(target.Name).pending,
		Claims:    c.Node.Claims.Home(target.Name),
		declare:   declare,
		declaring: make(chan struct{}, 1),
	}
}

// inherit makes the shard go by the options that the map has. They are applied only if the map is
// dropped.
func (s *Shard) inherit() { s.declared.Store(s.Group.Cluster()) }

// errNotDeclared means that the map was dropped after this Map had declared its options. The
// operation was not applied.
var errNotDeclared = errors.New("the map was dropped")

// Do has one operation applied. The first operation of a Map is preceded by the map's options.
func (s *Shard) Do(ctx context.Context, kind command.Kind, what string, size int,
	encode forward.Encode) (r command.Result, err error) {
	defer errs.Catch(s.Store.Fail, &err)
	r, err = s.performDeclared(ctx, size, encode)
	s.count(kind, err)
	return r, errs.Wrap(what, s.Target.Name, err)
}

// count counts an operation for the metrics.
func (s *Shard) count(kind command.Kind, err error) {
	if err != nil {
		s.Store.Usages.countFailure(err)
	} else {
		s.usage.Writes[kind].Add(1)
	}
}

func (s *Shard) performDeclared(ctx context.Context, size int, encode forward.Encode) (command.Result, error) {
	if size > s.Group.MaxOperation() {
		return command.Result{}, s.tooMuch(size)
	}
	if s.isDeclared() {
		if r, err := s.perform(ctx, size, encode); err != errNotDeclared {
			return r, err
		}
	}
	return s.declareAndPerform(ctx, size, encode)
}

func (s *Shard) perform(ctx context.Context, size int, encode forward.Encode) (command.Result, error) {
	outcome, err := s.Group.Do(ctx, size, encode)
	if err != nil {
		return command.Result{}, err
	}
	switch outcome.Code {
	case command.MapMismatch:
		known, _ := s.Table.Kind()
		return command.Result{}, mismatch(known, s.Target.Type)
	case command.NotDeclared:
		s.declared.Store(0)
		return command.Result{}, errNotDeclared
	case command.NoInteger:
		return command.Result{}, fmt.Errorf("%w: the value is no integer", errs.ErrMapMismatch)
	case command.Overflow:
		return command.Result{}, errs.Invalidf("the sum does not fit into the type of the map's values")
	case command.NoRoom:
		return command.Result{}, fmt.Errorf("%w: the entries in it must not be evicted", errs.ErrFull)
	case command.TooLarge:
		return command.Result{}, fmt.Errorf("%w: the memory budget or the map's limits cannot hold an "+
			"operation of %d bytes", errs.ErrTooLarge, size)
	}
	return outcome.Result, nil
}

// declareAndPerform repeats the operation if the map is dropped between the declaration and the
// operation.
func (s *Shard) declareAndPerform(ctx context.Context, size int, encode forward.Encode) (command.Result, error) {
	ctx, cancel := s.Store.Bound(ctx)
	defer cancel()
	for {
		if err := s.declareOptions(ctx); err != nil {
			return command.Result{}, err
		}
		if r, err := s.perform(ctx, size, encode); err != errNotDeclared {
			return r, err
		}
	}
}

// declareOptions has the map's options applied, once per cluster. Concurrent writers wait for that,
// because their entries need the TTL with which the map was opened. If the cluster has lost its
// data and begins again, the options are applied again: without its TTL, an entry would stay for
// ever.
func (s *Shard) declareOptions(ctx context.Context) error {
	select {
	case s.declaring <- struct{}{}:
		defer func() { <-s.declaring }()
	case <-ctx.Done():
		return errs.WithContext(ctx, errs.ErrTimeout)
	}
	if len(s.declare) > 0 && s.isDeclared() {
		return nil
	}
	cluster := s.Group.Cluster()
	_, err := s.perform(ctx, 0, func(dst []byte, patience uint64) []byte {
		return command.AppendDeclare(dst, patience, s.Target, s.declare)
	})
	if err != nil {
		return fmt.Errorf("declaring the map's options: %w", NotSent(err))
	}
	if s.Group.Cluster() == cluster {
		s.declared.Store(cluster)
	}
	return nil
}

// isDeclared reports whether the map has no options, or whether they have been applied in the
// present cluster.
func (s *Shard) isDeclared() bool {
	if len(s.declare) == 0 {
		return true
	}
	cluster := s.declared.Load()
	return cluster != 0 && cluster == s.Group.Cluster()
}

// NotSent returns the error of a write that was not sent because its map's options could not be
// applied. The outcome of the options may be unknown; the outcome of the write is not.
func NotSent(err error) error {
	switch {
	case !errors.Is(err, errs.ErrUnknownOutcome):
		return err
	case errors.Is(err, errs.ErrClosed):
		return errs.ErrClosed
	case errors.Is(err, errs.ErrQuorumLost):
		return fmt.Errorf("%w: %w", errs.ErrNoLeader, errs.ErrQuorumLost)
	}
	return fmt.Errorf("%w: %v", errs.ErrTimeout, err)
}

// tooMuch is the error of an operation that is larger than the cluster takes.
func (s *Shard) tooMuch(size int) error {
	most, reason := s.Group.MaxOperation(), ""
	if most < command.MaxContent {
		reason = fmt.Sprintf(", because of the smallest memory budget of all nodes (node %q)",
			s.Store.Node.Stats().BudgetOf)
	}
	return fmt.Errorf("%w: one operation has %d bytes or more, and the maximum is %d%s; split the entries into "+
		"several calls, or store smaller values",
		errs.ErrTooLarge, size, most, reason)
}

// ForEach calls f for all partitions at the same time.
func ForEach[P any](all []P, f func(i int, p P) error) []error {
	if len(all) == 1 {
		return []error{f(0, all[0])}
	}
	results := make([]error, len(all))
	var running panics.Group
	for i, p := range all {
		running.Go(func() { results[i] = f(i, p) })
	}
	running.Wait()
	return results
}
