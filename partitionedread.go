package imdgo

import (
	"context"
	"errors"
	"iter"
	"math"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Get returns the value under key. If this node has a copy, it does not ask another one. If there
// is no entry, the error is ErrNotFound. If V cannot hold the value, the error is ErrMapMismatch.
// All callers on this node may share the value, and must not modify it. A []byte belongs to the
// caller.
//
// Like [Map.Get], Get ignores the map's [Consistency] option. It may miss another node's write for
// a few milliseconds. Where that matters, call [PartitionedMap.GetEntry] with [Linearizable] or [After].
func (m *PartitionedMap[K, V]) Get(ctx context.Context, key K) (V, error) {
	e, err := m.entries.readAs(ctx, key, readSettings{})
	return e.Value, wrap("getting", m.entries.name, err)
}

// GetEntry returns the entry under key with its version and deadline. If there is no entry, the error
// is ErrNotFound. If V cannot hold the value, the error is ErrMapMismatch, and the returned entry
// has only a version and a deadline.
//
// Options set the consistency of this read. Without options, the consistency of the map applies.
// The default is [Eventual]. Despite the name, the read asks another node if this node has no copy.
// [MaxStaleness] costs as much as [Linearizable].
func (m *PartitionedMap[K, V]) GetEntry(ctx context.Context, key K, opts ...ReadOption) (Entry[V], error) {
	return m.entries.read(ctx, key, opts)
}

// TTL returns the remaining time to live of the entry under key. 0 means that the entry has no
// deadline. If there is no entry, the error is ErrNotFound.
func (m *PartitionedMap[K, V]) TTL(ctx context.Context, key K) (left time.Duration, err error) {
	const what = "reading a TTL"
	k := value.EncodeKey(key)
	s, err := m.entries.find(ctx, key, k)
	if err != nil {
		return 0, wrap(what, m.entries.name, err)
	}
	defer forward.Catch(m.entries.cache.fail, &err)
	found, err := s.part.Fetch(ctx, lookup(s.target, readSettings{}), k, 0)
	left, ok := m.entries.cache.remaining(&found)
	if err == nil && !ok {
		err = ErrNotFound
	}
	return left, wrap(what, m.entries.name, err)
}

// GetMany returns the values under several keys. It asks each node once. The result omits missing
// keys, and values that do not fit into V. Like [PartitionedMap.Get], it may miss a write of another
// node for some milliseconds. The values are not a snapshot: if a SetMany arrives during the call,
// the result may contain some of its values and miss others.
func (m *PartitionedMap[K, V]) GetMany(ctx context.Context, keys ...K) (map[K]V, error) {
	values, _, err := m.getMany(ctx, keys)
	if err != nil {
		return nil, wrap("getting many", m.entries.name, err)
	}
	return values, nil
}

// getMany returns the values that it has got, also after an error. With RefreshAfter, it also
// returns their entries.
func (m *PartitionedMap[K, V]) getMany(ctx context.Context, keys []K) (values map[K]V, hits []hit[K], err error) {
	values = make(map[K]V, len(keys))
	all, err := m.entries.places.open(ctx)
	if err != nil {
		return values, nil, err
	}
	questions := make([]partition.Question, len(keys))
	for i, key := range keys {
		questions[i].Key = value.EncodeKey(key)
		if questions[i].Partition, err = m.entries.places.locate(ctx, key, questions[i].Key, len(all)); err != nil {
			return values, nil, err
		}
	}
	how := lookup(m.entries.target, readSettings{})
	found, failed := m.entries.cache.node.Partitions().Read(ctx, how, len(all), questions)
	for i := range found {
		s := all[questions[i].Partition]
		if e, err := m.entries.take(s, &found[i]); err == nil {
			if values[keys[i]] = e.Value; m.entries.refreshAfter != 0 {
				hits = append(hits, hit[K]{keys[i], s, found[i]})
			}
		} else if errors.Is(err, ErrMapMismatch) {
			m.entries.warnUnreadable(err)
		} else if err != ErrNotFound {
			return values, hits, err
		}
	}
	return values, hits, failed
}

// Len returns the number of entries. An expired entry counts until it leaves memory, which takes
// about a second. For each partition, Len asks one node that has a copy.
func (m *PartitionedMap[K, V]) Len(ctx context.Context) (n int, err error) {
	defer forward.Catch(m.entries.cache.fail, &err)
	all, err := m.entries.places.open(ctx)
	var total atomic.Int64
	errs := each(all, func(_ int, s *shard) error {
		page, err := s.group.Page(ctx, lookup(s.target, readSettings{}), group.Selection{})
		total.Add(int64(page.Len))
		return err
	})
	if err := errors.Join(append(errs, err)...); err != nil {
		return 0, wrap("counting", m.entries.name, err)
	}
	return int(total.Load()), nil
}

// All ranges over the entries, one partition after the other, in no particular order. An entry that
// exists during the whole loop appears exactly once, with its old or its new value. An entry that
// is added or removed during the loop may be missing. If an error occurs, it comes with an empty
// Item, and ends the loop.
func (m *PartitionedMap[K, V]) All(ctx context.Context) iter.Seq2[Item[K, V], error] {
	return m.entries.items("reading all entries", nil, func(visit func(group.Entry) bool) error {
		all, err := m.entries.places.open(ctx)
		for _, s := range all {
			seen := make(map[uint64]bool) // if the copy moves, the pages begin again
			for page := (group.Page{More: true}); page.More; {
				want := group.Selection{From: page.Next, Limit: math.MaxInt32}
				if page, err = s.group.Page(ctx, lookup(s.target, readSettings{}), want); err != nil {
					return err
				}
				for _, e := range page.Entries {
					if hash := xxhash.Sum64String(e.Key); !seen[hash] && !s.cache.node.Passed(e.Deadline) {
						if seen[hash] = true; !visit(e) {
							return nil
						}
					}
				}
			}
		}
		return err
	})
}
