package kv

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Replicated is a map of which every node has all entries.
type Replicated[K value.Key, V any] struct {
	Map   Map[K, V]
	shard *Shard
	table *fsm.Table // of the shard; saves Get a load from memory
}

// Open opens the map with this name.
func (m *Replicated[K, V]) Open(c *Store, name string, opts MapOptions) error {
	schema, declare, err := NewSchema[K, V](c, name, opts)
	if err != nil {
		return err
	}
	table := c.Node.Table(name)
	if known, ok := table.Open(schema.Target.Type); !ok {
		return mismatch(known, schema.Target.Type)
	}
	s := NewShard(c, name, table, schema.Target, c.Node, declare)
	*m = Replicated[K, V]{Map[K, V]{schema, &SingleShard[K]{s}}, s, table}
	return nil
}

// Get returns the value under key from this node's memory.
func (m *Replicated[K, V]) Get(key K) (V, bool) {
	hit := false // saves the call of recover
	defer func() {
		if !hit {
			m.Map.Store.stopIf(recover())
		}
	}()
	k := value.EncodeKeyIn(new([16]byte), key)
	e, v := m.table.Lookup(m.Map.Target.Type, k)
	if v != nil && (!m.Map.Store.Node.Passed(v.Deadline()-m.Map.lead) ||
		m.Map.use(m.shard, e.Key(), v.Deadline())) {
		decoded, err := m.Map.decode(m.table, e, v)
		if err == nil {
			m.Map.Usage.Hits.add()
			m.table.MarkRead(e)
			hit = true
			return decoded, true
		}
		m.Map.WarnUnreadable(err)
	}
	m.Map.Usage.Misses.add()
	var none V
	return none, false
}

// GetMany returns the values under several keys from this node's memory, as Get does.
func (m *Replicated[K, V]) GetMany(keys ...K) map[K]V {
	found := make(map[K]V, len(keys))
	for _, key := range keys {
		if v, ok := m.Get(key); ok {
			found[key] = v
		}
	}
	return found
}

// TTL returns the remaining time to live of the entry under key.
func (m *Replicated[K, V]) TTL(key K) (time.Duration, bool) {
	defer panics.Catch(m.Map.Store.Fail)
	found, _ := m.shard.Lookup(context.Background(), value.EncodeKey(key), ReadOptions{}) // after an error: no entry
	if found.Found() && m.Map.Codec.Encoding() != value.Raw {                             // else any bytes fit
		if _, err := m.Map.decodeFound(m.shard, &found); err != nil {
			m.Map.WarnUnreadable(err)
			return 0, false
		}
	}
	return m.Map.Store.remaining(&found)
}

// All ranges over the entries in this node's memory, in no particular order.
func (m *Replicated[K, V]) All() iter.Seq2[K, V] {
	items := m.Map.items("reading all entries", m.shard, func(visit func(group.Entry) bool) error {
		if m.table.Is(m.Map.Target.Type) {
			m.table.Walk(func(e *fsm.Entry, v *fsm.Value) bool {
				return m.Map.Store.Node.Passed(v.Deadline()) || visit(group.EntryOf(e, v))
			})
		}
		return nil
	})
	return func(yield func(K, V) bool) {
		items(func(i Item[K, V], err error) bool { return err == nil && yield(i.Key, i.Value) })
	}
}

// Len returns the number of entries in this node's memory.
func (m *Replicated[K, V]) Len() int {
	defer panics.Catch(m.Map.Store.Fail)
	if !m.table.Is(m.Map.Target.Type) {
		return 0
	}
	return m.table.Len()
}

// Hit returns the entry under a key. If the entry has just gone, the result has no deadline.
func (m *Replicated[K, V]) Hit(key K) Hit[K] {
	defer panics.Catch(m.Map.Store.Fail)
	h := Hit[K]{UserKey: key, Shard: m.shard}
	if e, v := m.table.Lookup(m.Map.Target.Type, value.EncodeKeyIn(new([16]byte), key)); v != nil {
		h.Entry = group.EntryOf(e, v)
	}
	return h
}

// Snapshot ranges over all entries of the map as they are at one moment, in no particular order.
func (m *Replicated[K, V]) Snapshot(ctx context.Context, how ReadOptions, bad error) iter.Seq2[Item[K, V], error] {
	return m.Map.items("reading a snapshot", nil, func(visit func(group.Entry) bool) error {
		if bad != nil {
			return bad
		}
		return m.walkSnapshot(ctx, how, visit)
	})
}

func (m *Replicated[K, V]) walkSnapshot(ctx context.Context, s ReadOptions, visit func(group.Entry) bool) error {
	if err := m.Map.Store.Err(); err != nil {
		return err
	}
	at, err := m.Map.Store.Node.Reads.Await(ctx, s)
	if err == nil && at != 0 { // the view must have a time stamp of this moment
		err = m.Map.Store.Node.Reads.AwaitStamp(ctx)
	}
	if err != nil {
		return err
	}
	resets := m.Map.Store.Node.Reads.Resets()
	if err := m.Map.Store.Node.Readable(); err != nil {
		return fmt.Errorf("%w: %w", errs.ErrStale, err)
	}
	view := m.table.View(m.Map.Store.Node.Reads.MaxSnapshot())
	defer view.Close()
	if m.Map.Store.Node.Reads.Resets() != resets {
		return m.snapshotErr(fsm.ErrStateReplaced)
	}
	if err := m.shard.checkType(); err != nil {
		return err
	}
	now, _ := m.Map.Store.Node.Time()
	if s.Linearizable {
		now = view.Clock()
	}
	err = view.Walk(func(e *fsm.Entry, v *fsm.Value) bool {
		return ctx.Err() == nil && (v.Deadline() != 0 && v.Deadline() <= now || visit(group.EntryOf(e, v)))
	})
	if ctx.Err() != nil {
		return errs.WithContext(ctx, errs.ErrTimeout)
	}
	return m.snapshotErr(err)
}

// snapshotErr returns the error for users if a view has ended early.
func (m *Replicated[K, V]) snapshotErr(err error) error {
	switch {
	case err == nil:
		return nil
	case m.Map.Store.Closed.Load():
		return errs.ErrClosed
	case errors.Is(err, fsm.ErrStateReplaced):
		return fmt.Errorf("%w: %w", errs.ErrStale, err)
	}
	return fmt.Errorf("%w: %w", errs.ErrFull, err)
}
