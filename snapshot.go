package imdgo

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Item is a key with its value.
type Item[K Key, V any] struct {
	Key   K
	Value V
}

// Snapshot ranges over all entries of the map as they are at one moment, in no particular order.
// The loop does not see writes that are made after its start, and never sees half of a SetMany.
// [Map.All] is cheaper, and has no such guarantee. Options set the consistency, as for [Map.GetEntry].
//
// If an error occurs, it comes with an empty Item, and ends the loop. While the loop runs, the node
// keeps the old values of the entries that change. If they take more than a tenth of the memory
// budget, the error is ErrFull. If the node discards its data during the loop, for example to
// resynchronize with the leader, the error is ErrStale. Begin another Snapshot then.
func (m *Map[K, V]) Snapshot(ctx context.Context, opts ...ReadOption) iter.Seq2[Item[K, V], error] {
	return m.entries.items("reading a snapshot", nil, func(visit func(group.Entry) bool) error {
		return m.snapshot(ctx, opts, visit)
	})
}

func (m *Map[K, V]) snapshot(ctx context.Context, opts []ReadOption, visit func(group.Entry) bool) error {
	s, err := m.entries.readSettings(opts)
	if err != nil {
		return err
	}
	if err := m.entries.cache.open(); err != nil {
		return err
	}
	at, err := m.entries.cache.node.Reads.Await(ctx, s)
	if err == nil && at != 0 { // the view must have a time stamp of this moment
		err = m.entries.cache.node.Reads.AwaitStamp(ctx)
	}
	if err != nil {
		return err
	}
	resets := m.entries.cache.node.Reads.Resets()
	if err := m.entries.cache.node.Readable(); err != nil {
		return fmt.Errorf("%w: %w", ErrStale, err)
	}
	view := m.table.View(m.entries.cache.node.Reads.MaxSnapshot())
	defer view.Close()
	if m.entries.cache.node.Reads.Resets() != resets {
		return m.snapshotErr(fsm.ErrStateReplaced)
	}
	if err := m.shard.checkType(); err != nil {
		return err
	}
	now, _ := m.entries.cache.node.Time()
	if s.Linearizable {
		now = view.Clock()
	}
	err = view.Walk(func(e *fsm.Entry, v *fsm.Value) bool {
		return ctx.Err() == nil && (v.Deadline() != 0 && v.Deadline() <= now || visit(group.EntryOf(e, v)))
	})
	if ctx.Err() != nil {
		return withContextErr(ctx, ErrTimeout)
	}
	return m.snapshotErr(err)
}

// snapshotErr returns the error for users if a view has ended early.
func (m *Map[K, V]) snapshotErr(err error) error {
	switch {
	case err == nil:
		return nil
	case m.entries.cache.closed.Load():
		return ErrClosed
	case errors.Is(err, fsm.ErrStateReplaced):
		return fmt.Errorf("%w: %w", ErrStale, err)
	}
	return fmt.Errorf("%w: %w", ErrFull, err)
}
