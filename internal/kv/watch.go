package kv

import (
	"context"
	"iter"
	"slices"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/watch"
)

// Watch yields the changes since the last turn of the loop, in the order in which they were
// applied.
func (m Watching[K, V, C]) Watch(ctx context.Context, keys []K) iter.Seq2[[]C, error] {
	keys = slices.Clone(keys)
	return func(yield func([]C, error) bool) {
		c := m.Map.Store
		waits, stop := context.WithCancel(ctx)
		defer stop()
		defer context.AfterFunc(c.Background.Closing, stop)()
		defer context.AfterFunc(c.Node.Running(), stop)()
		lists := make(chan []C, 1)
		w, err := m.watcher(keys, lists)
		if err != nil {
			yield(nil, errs.Wrap("watching", m.Map.Name, err))
			return
		}
		defer w.Close()
		for {
			list, err := m.nextChanges(waits, w, lists)
			if err != nil {
				yield(nil, errs.Wrap("watching", m.Map.Name, err))
				return
			}
			if !yield(list, nil) {
				return
			}
		}
	}
}

// watcher begins to watch. The hub of the map sends to lists, once after each call of Next.
func (m Watching[K, V, C]) watcher(keys []K, lists chan<- []C) (w *watch.Watcher, err error) {
	defer errs.Catch(m.Map.Store.Fail, &err)
	if err := CheckCount(len(keys)); err != nil {
		return nil, err
	}
	encoded := make([]string, len(keys))
	for i, key := range keys {
		if encoded[i], err = EncodeKey(key); err != nil {
			return nil, err
		}
	}
	return m.Map.Store.hubs.Watch(m.table, m.Map.Target.Type, encoded, func(some []fsm.Change) bool {
		list := m.decodeChanges(some)
		if len(list) == 0 && len(some) > 0 {
			return false
		}
		lists <- list
		return true
	}), nil
}

// nextChanges waits for the next list.
func (m Watching[K, V, C]) nextChanges(ctx context.Context, w *watch.Watcher,
	lists <-chan []C) (list []C, err error) {
	defer errs.Catch(m.Map.Store.Fail, &err)
	if ctx.Err() == nil {
		w.Next()
		select {
		case list = <-lists:
		case <-ctx.Done():
		}
	}
	if err := m.Map.Store.Err(); err != nil {
		return nil, err
	}
	if ctx.Err() != nil || len(list) > 0 {
		return list, ctx.Err()
	}
	return nil, m.shard.checkType()
}

// decodeChanges leaves out the keys that K cannot hold.
func (m Watching[K, V, C]) decodeChanges(some []fsm.Change) []C {
	list := make([]C, 0, len(some))
	for _, c := range some {
		key, err := value.DecodeKey[K](c.Entry.Key())
		if err != nil {
			continue
		}
		v, err := m.Map.decode(m.table, c.Entry, c.Value)
		if err != nil {
			if m.Map.WarnUnreadable(err); c.Kind == fsm.Stored {
				c.Kind = fsm.Deleted
			}
		}
		list = append(list, m.Change(c.Kind, key, v, c.Value.Version()))
	}
	return list
}

// Watching yields the changes of a map as values of type C.
type Watching[K value.Key, V, C any] struct {
	*Replicated[K, V]
	Change func(kind fsm.ChangeKind, key K, v V, version uint64) C
}
