package imdgo

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// shard is a map in one Raft group: a whole replicated map, or a part of a partitioned one.
type shard struct {
	cache  *Cache
	usage  *usage
	name   string
	table  *fsm.Table
	target command.Target
	group  raftGroup
	number int                  // of the partition
	part   *partition.Partition // nil: every node has the entries
	claims *lease.Client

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

func newShard(c *Cache, name string, table *fsm.Table, target command.Target, group raftGroup,
	declare []command.Option) *shard {
	return &shard{
		cache:     c,
		usage:     c.usages.of(name),
		name:      name,
		table:     table,
		target:    target,
		group:     group,
		claims:    c.node.Claims.Home(name),
		declare:   declare,
		declaring: make(chan struct{}, 1),
	}
}

// inherit makes the shard go by the options that the map has. They are applied only if the map is
// dropped.
func (s *shard) inherit() { s.declared.Store(s.group.Cluster()) }

// resets returns a number that changes when versions from before cannot be compared with later
// ones.
func (s *shard) resets() uint64 {
	if s.part != nil {
		return s.part.Cluster()
	}
	return s.cache.node.Reads.Resets()
}

// errNotDeclared means that the map was dropped after this Map had declared its options. The
// operation was not applied.
var errNotDeclared = errors.New("the map was dropped")

// do has one operation applied. The first operation of a Map is preceded by the map's options.
func (s *shard) do(ctx context.Context, kind command.Kind, what string, size int,
	encode forward.Encode) (r command.Result, err error) {
	defer forward.Catch(s.cache.fail, &err)
	r, err = s.performDeclared(ctx, size, encode)
	s.count(kind, err)
	return r, wrap(what, s.name, err)
}

// count counts an operation for the metrics.
func (s *shard) count(kind command.Kind, err error) {
	if err != nil {
		s.cache.usages.countFailure(err)
	} else {
		s.usage.writes[kind].Add(1)
	}
}

func (s *shard) performDeclared(ctx context.Context, size int, encode forward.Encode) (command.Result, error) {
	if size > s.group.MaxOperation() {
		return command.Result{}, s.tooMuch(size)
	}
	if s.isDeclared() {
		if r, err := s.perform(ctx, size, encode); err != errNotDeclared {
			return r, err
		}
	}
	return s.declareAndPerform(ctx, size, encode)
}

func (s *shard) perform(ctx context.Context, size int, encode forward.Encode) (command.Result, error) {
	outcome, err := s.group.Do(ctx, size, encode)
	if err != nil {
		return command.Result{}, err
	}
	switch outcome.Code {
	case command.MapMismatch:
		known, _ := s.table.Kind()
		return command.Result{}, mismatch(known, s.target.Type)
	case command.NotDeclared:
		s.declared.Store(0)
		return command.Result{}, errNotDeclared
	case command.NoInteger:
		return command.Result{}, fmt.Errorf("%w: the value is no integer", ErrMapMismatch)
	case command.Overflow:
		return command.Result{}, invalid("the sum does not fit into the type of the map's values")
	case command.NoRoom:
		return command.Result{}, fmt.Errorf("%w: the entries in it must not be evicted", ErrFull)
	case command.TooLarge:
		return command.Result{}, fmt.Errorf("%w: the memory budget or the map's limits cannot hold an "+
			"operation of %d bytes", ErrTooLarge, size)
	}
	return outcome.Result, nil
}

// declareAndPerform repeats the operation if the map is dropped between the declaration and the
// operation.
func (s *shard) declareAndPerform(ctx context.Context, size int, encode forward.Encode) (command.Result, error) {
	ctx, cancel := s.cache.bound(ctx)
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
func (s *shard) declareOptions(ctx context.Context) error {
	select {
	case s.declaring <- struct{}{}:
		defer func() { <-s.declaring }()
	case <-ctx.Done():
		return withContextErr(ctx, ErrTimeout)
	}
	if len(s.declare) > 0 && s.isDeclared() {
		return nil
	}
	cluster := s.group.Cluster()
	_, err := s.perform(ctx, 0, func(dst []byte, patience uint64) []byte {
		return command.AppendDeclare(dst, patience, s.target, s.declare)
	})
	if err != nil {
		return fmt.Errorf("declaring the map's options: %w", notSent(err))
	}
	if s.group.Cluster() == cluster {
		s.declared.Store(cluster)
	}
	return nil
}

// isDeclared reports whether the map has no options, or whether they have been applied in the
// present cluster.
func (s *shard) isDeclared() bool {
	if len(s.declare) == 0 {
		return true
	}
	cluster := s.declared.Load()
	return cluster != 0 && cluster == s.group.Cluster()
}

// notSent returns the error of a write that was not sent because its map's options could not be
// applied. The outcome of the options may be unknown; the outcome of the write is not.
func notSent(err error) error {
	switch {
	case !errors.Is(err, ErrUnknownOutcome):
		return err
	case errors.Is(err, ErrClosed):
		return ErrClosed
	}
	return fmt.Errorf("%w: %v", ErrTimeout, err)
}

// tooMuch is the error of an operation that is larger than the cluster takes.
func (s *shard) tooMuch(size int) error {
	most, reason := s.group.MaxOperation(), ""
	if most < command.MaxContent {
		reason = fmt.Sprintf(", because of the smallest memory budget of all nodes (node %q)",
			s.cache.node.Stats().BudgetOf)
	}
	return fmt.Errorf("%w: one operation has %d bytes or more, and the maximum is %d%s; split the entries into "+
		"several calls, or store smaller values",
		ErrTooLarge, size, most, reason)
}
