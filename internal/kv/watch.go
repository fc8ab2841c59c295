package kv

import (
	"cmp"
	"context"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/watch"
)

// A changeFeed delivers the changes of a replicated map to the iterators of [Watch].
type changeFeed struct {
	engine *Engine
	table  *fsm.Table
	target *command.Target
}

// watch calls body once per batch of changes to keys, or to any key if keys is empty. If body returns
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
	encoded := make([]string, len(keys))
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
