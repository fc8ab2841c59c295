package imdgo

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/kv/watch"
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

var changeKinds = []ChangeKind{fsm.Stored: EntrySet, fsm.Deleted: EntryDeleted, fsm.Expired: EntryExpired,
	fsm.Evicted: EntryEvicted}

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
	keys = slices.Clone(keys)
	return func(yield func([]Change[K, V], error) bool) {
		c := m.entries.cache
		waits, stop := context.WithCancel(ctx)
		defer stop()
		defer context.AfterFunc(c.background.closing, stop)()
		defer context.AfterFunc(c.node.Running(), stop)()
		lists := make(chan []Change[K, V], 1)
		w, err := m.watcher(keys, lists)
		if err != nil {
			yield(nil, wrap("watching", m.entries.name, err))
			return
		}
		defer w.Close()
		for {
			list, err := m.nextChanges(waits, w, lists)
			if err != nil {
				yield(nil, wrap("watching", m.entries.name, err))
				return
			}
			if !yield(list, nil) {
				return
			}
		}
	}
}

// watcher begins to watch. The hub of the map sends to lists, once after each call of Next.
func (m *Map[K, V]) watcher(keys []K, lists chan<- []Change[K, V]) (w *watch.Watcher, err error) {
	defer forward.Catch(m.entries.cache.fail, &err)
	if err := checkCount(len(keys)); err != nil {
		return nil, err
	}
	encoded := make([]string, len(keys))
	for i, key := range keys {
		if encoded[i], err = encodeKey(key); err != nil {
			return nil, err
		}
	}
	return m.entries.cache.hubs.Watch(m.table, m.entries.target.Type, encoded, func(some []fsm.Change) bool {
		list := m.decodeChanges(some)
		if len(list) == 0 && len(some) > 0 {
			return false
		}
		lists <- list
		return true
	}), nil
}

// nextChanges waits for the next list.
func (m *Map[K, V]) nextChanges(ctx context.Context, w *watch.Watcher,
	lists <-chan []Change[K, V]) (list []Change[K, V], err error) {
	defer forward.Catch(m.entries.cache.fail, &err)
	if ctx.Err() == nil {
		w.Next()
		select {
		case list = <-lists:
		case <-ctx.Done():
		}
	}
	if err := m.entries.cache.open(); err != nil {
		return nil, err
	}
	if ctx.Err() != nil || len(list) > 0 {
		return list, ctx.Err()
	}
	return nil, m.shard.checkType()
}

// decodeChanges leaves out the keys that K cannot hold.
func (m *Map[K, V]) decodeChanges(some []fsm.Change) []Change[K, V] {
	list := make([]Change[K, V], 0, len(some))
	for _, c := range some {
		key, err := value.DecodeKey[K](c.Entry.Key())
		if err != nil {
			continue
		}
		change := Change[K, V]{Kind: changeKinds[c.Kind], Key: key, Version: Version(c.Value.Version())}
		if change.Value, err = m.entries.decode(m.table, c.Entry, c.Value); err != nil {
			if m.entries.warnUnreadable(err); change.Kind == EntrySet {
				change.Kind = EntryDeleted
			}
		}
		list = append(list, change)
	}
	return list
}
