package imdgo

import (
	"context"
	"fmt"
	"iter"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/kv"
)

// Change is a change that [Map.Watch] yields. Callers on this node share Value, and must not modify
// it. A []byte is a copy.
type Change[K Key, V any] struct {
	Kind    ChangeKind
	Key     K
	Value   V       // the new value, or the last value of a removed entry
	Version Version // of the write that stored Value
}

// ChangeKind says what has happened to an entry.
type ChangeKind uint8

// The kinds of changes.
const (
	// EntrySet means that a write has stored a value.
	EntrySet ChangeKind = iota + 1
	// EntryDeleted means that a call has removed the entry. Watch also yields EntryDeleted if V
	// cannot hold a new value, because Get misses such an entry. Value is then the zero value.
	EntryDeleted
	// EntryExpired means that the entry was removed after its deadline, also if a call removed it.
	// The change usually comes within 0.3 s after the deadline, and at most about a second after
	// it.
	EntryExpired
	// EntryEvicted means that the cache has removed the entry to make room.
	EntryEvicted
)

// String returns the name of the constant.
func (k ChangeKind) String() string {
	if k < EntrySet || k > EntryEvicted {
		return fmt.Sprintf("ChangeKind(%d)", uint8(k))
	}
	return []string{"EntrySet", "EntryDeleted", "EntryExpired", "EntryEvicted"}[k-EntrySet]
}

// Watch yields the changes since the last turn of the loop, in the order in which they were
// applied. With keys, it yields only their changes. Maximum: 25,000 keys. No change is missing, and
// none comes twice. Watch does not yield changes of a deadline. The loop may keep the list.
//
// An empty list means that changes may be missing, so read the map again. The first list is
// empty, so the loop runs once at the beginning, as soon as this node has the entries of its
// cluster. Later, an empty list comes in these cases:
//   - The map was cleared or dropped.
//   - This node has received all entries again.
//   - The loop is so slow that changes have left memory. A node keeps the changes of all watched
//     maps in 1/64 of its memory budget. The minimum is 256 KiB, or less with a budget of a few
//     MiB. For a loop with keys, at most 1,024 changes wait.
//   - One write, or several at the same moment, were larger than that memory. Loops that watch
//     other keys get an empty list as well.
//
// When Watch yields a change, reads on this node see it, or a later one. Watch sends nothing to
// other nodes, and writes never wait for a loop. Every node gets every change. While this node is
// cut off, the loop waits.
//
// Without a deadline in ctx, the loop has no limit. It ends with the error of the context, with
// ErrClosed, or with ErrMapMismatch if the map exists with another type.
func (m *Map[K, V]) Watch(ctx context.Context, keys ...K) iter.Seq2[[]Change[K, V], error] {
	return kv.Watch(ctx, &m.typed, keys, func(kind fsm.ChangeKind, key K, v V, version uint64) Change[K, V] {
		return Change[K, V]{changeKinds[kind], key, v, Version(version)}
	})
}

var changeKinds = []ChangeKind{fsm.Stored: EntrySet, fsm.Deleted: EntryDeleted, fsm.Expired: EntryExpired,
	fsm.Evicted: EntryEvicted}
