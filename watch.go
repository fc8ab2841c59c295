package imdgo

import (
	"context"
	"fmt"
	"iter"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/kv"
)

// A Change is one change of an entry, as yielded by [Map.Watch]. Callers on this node share Value,
// and must not modify it, unless it is a []byte, which is a copy.
type Change[K Key, V any] struct {
	Kind    ChangeKind
	Key     K
	Value   V       // the new value, or the last value of a removed entry
	Version Version // of the write that stored Value
}

// ChangeKind is the kind of a [Change].
type ChangeKind uint8

// The kinds of changes.
const (
	// EntrySet reports that a value was stored.
	EntrySet ChangeKind = iota + 1
	// EntryDeleted reports that a call removed the entry. It is also reported, with a zero Value,
	// if V cannot hold a new value, because Get misses such an entry.
	EntryDeleted
	// EntryExpired reports that the entry was removed after it had expired, even if by a call. It
	// usually arrives within 0.3 s of the expiry, and at most about a second after it.
	EntryExpired
	// EntryEvicted reports that the entry was evicted to free memory.
	EntryEvicted
)

// String returns the name of the constant.
func (k ChangeKind) String() string {
	if k < EntrySet || k > EntryEvicted {
		return fmt.Sprintf("ChangeKind(%d)", uint8(k))
	}
	return []string{"EntrySet", "EntryDeleted", "EntryExpired", "EntryEvicted"}[k-EntrySet]
}

// Watch returns an iterator over batches of changes, in the order in which they were applied. Each
// batch holds the changes since the previous one, and belongs to the caller. If keys are given, at
// most 25,000, only their changes are yielded. Changes of a TTL are not reported.
//
// Every node sees every change exactly once, or else an empty batch. When a change is yielded,
// reads on this node see it or a later one. Watch does not contact other nodes, and never slows
// down writes; while this node is disconnected, it waits.
//
// The iteration has no timeout of its own. It ends with the error of ctx, with [ErrClosed], or with
// [ErrMapMismatch] if the map exists with another type.
//
// # Empty batches
//
// An empty batch means that changes may have been missed, so the caller must reread the map. The
// first batch is always empty, and is yielded as soon as this node holds the cluster's entries.
// Later ones have these causes:
//   - The map was cleared or dropped.
//   - This node has installed a snapshot.
//   - The consumer is too slow. A node buffers the changes of all watched maps in 1/64 of its
//     memory budget, and at least 256 KiB unless the budget is only a few MiB. A watcher of keys
//     buffers at most 1,024 changes.
//   - One write, or several simultaneous ones, exceeded that buffer. This also affects watchers of
//     other keys.
func (m *Map[K, V]) Watch(ctx context.Context, keys ...K) iter.Seq2[[]Change[K, V], error] {
	return kv.Watch(ctx, &m.typed, keys, func(kind fsm.ChangeKind, key K, v V, version uint64) Change[K, V] {
		return Change[K, V]{changeKinds[kind], key, v, Version(version)}
	})
}

var changeKinds = []ChangeKind{fsm.Stored: EntrySet, fsm.Deleted: EntryDeleted, fsm.Expired: EntryExpired,
	fsm.Evicted: EntryEvicted}
