package kv

import (
	"cmp"
	"context"
	"iter"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/watch"
)

// A changeFeed delivers the changes of a replicated map to the iterators of [Watch].
type changeFeed struct {
	engine *Engine
	table  *fsm.Table
	target *command.Target
}

// watch calls body once per batch of changes to keys, or to any key if keys is nil. If body returns
// false, watch stops and returns nil.
//
// Before each call of body, the map's dispatcher calls decode on its own goroutine. decode prepares the
// batch, and returns the number of changes that it kept. An empty batch means that changes may have been
// missed.
func (f changeFeed) watch(ctx context.Context, keys []Key, decode func([]fsm.Change) int, body func() bool) error {
	const op = "watching"
	// running is not derived from ctx, because a child of a guarded context needs a goroutine, and is canceled late.
	running, stop := context.WithCancel(f.engine.closing)
	defer stop()
	defer context.AfterFunc(f.engine.node.Context(), stop)()
	sizes := make(chan int, 1)
	w, err := f.newWatcher(keys, func(changes []fsm.Change) bool {
		n := decode(changes)
		if n == 0 && len(changes) > 0 {
			return false
		}
		sizes <- n
		return true
	})
	if err != nil {
		return errs.Wrap(op, f.target.Name, err)
	}
	defer w.Close()
	for {
		if err := f.nextBatch(ctx, running, w, sizes); err != nil {
			return errs.Wrap(op, f.target.Name, err)
		}
		if !body() {
			return nil
		}
	}
}

// newWatcher starts a watcher. After each call of Next, the dispatcher calls deliver until that returns
// true.
func (f changeFeed) newWatcher(keys []Key, deliver func([]fsm.Change) bool) (w *watch.Watcher, err error) {
	defer errs.Catch(f.engine.Fail, &err)
	if err := CheckCount(len(keys)); err != nil {
		return nil, err
	}
	var encoded []string
	if keys != nil {
		encoded = make([]string, len(keys))
	}
	for i, key := range keys {
		if err := key.Check(); err != nil {
			return nil, err
		}
		encoded[i] = key.Encoded
	}
	return f.engine.watchers.Watch(f.table, f.target.Type, encoded, deliver), nil
}

// nextBatch waits until the dispatcher delivers a batch, or either context is done.
func (f changeFeed) nextBatch(ctx, running context.Context, w *watch.Watcher, sizes <-chan int) (err error) {
	defer errs.Catch(f.engine.Fail, &err)
	n := 0
	if ctx.Err() == nil && running.Err() == nil {
		w.Next()
		select {
		case n = <-sizes:
		case <-ctx.Done():
		case <-running.Done():
		}
	}
	if err := cmp.Or(f.engine.Err(), ctx.Err(), running.Err()); err != nil || n > 0 {
		return err
	}
	return checkType(f.table, f.target.Type)
}

// Watch yields batches of changes to keys in a replicated map, or to any key if keys is nil. It builds them with
// newChange, so that they need not be copied into the public type.
func Watch[K value.Key, V, C any](ctx context.Context, t *Typed[K, V], keys []K,
	newChange func(kind fsm.ChangeKind, key K, v V, version uint64) C) iter.Seq2[[]C, error] {
	var encoded []Key
	if keys != nil {
		encoded = t.Keys(keys)
	}
	for i, key := range encoded {
		encoded[i] = key.clone()
	}
	return func(yield func([]C, error) bool) {
		var batch []C
		decode := func(changes []fsm.Change) int {
			batch = decodeChanges(t, changes, newChange)
			return len(batch)
		}
		body := func() bool {
			changes := batch
			batch = nil // an idle watcher must not retain values
			return yield(changes, nil)
		}
		feed := changeFeed{t.m.Engine, t.table, &t.m.Target}
		if err := feed.watch(ctx, encoded, decode, body); err != nil {
			yield(nil, err)
		}
	}
}

// decodeChanges converts the changes that a watcher of t should see.
func decodeChanges[K value.Key, V, C any](t *Typed[K, V], changes []fsm.Change,
	newChange func(kind fsm.ChangeKind, key K, v V, version uint64) C) []C {
	var batch []C
	if len(changes) > 0 {
		batch = make([]C, 0, len(changes))
	}
	for _, c := range changes {
		key, err := t.keys.Decode(c.Entry.Key())
		if err != nil {
			continue // K cannot hold the key
		}
		v, err := t.decodeShared(t.table, c.Entry, c.Value)
		if err != nil {
			t.m.Checker.warnUnreadable(err)
		}
		if isForeignError(err) && c.Displaced != nil { // for this map, the write has only removed the previous value
			c = fsm.Change{Kind: fsm.Deleted, Entry: c.Entry, Value: c.Displaced}
			v, err = t.decodeShared(t.table, c.Entry, c.Value)
		}
		// A refused rename has the format of a readable value, so it may have replaced one.
		mayHideValue := c.Overwrites && isRenameError(err)
		if isForeignError(err) && !mayHideValue {
			continue
		}
		if err != nil && c.Kind == fsm.Stored {
			c.Kind = fsm.Deleted // Get misses the entry
		}
		batch = append(batch, newChange(c.Kind, key, v, c.Value.Version()))
	}
	return batch
}
