package kv

import (
	"cmp"
	"context"
	"strings"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
)

// This file implements Update for one caller; updatequeue.go combines the callers of a key.

const opUpdate = "updating entry"

// Update replaces the value under key with the result of change, and returns that result.
func (t *Typed[K, V]) Update(ctx context.Context, key K, change func(V, bool) (V, error),
	opts WriteOptions) (zero V, err error) {
	if change == nil {
		return zero, t.m.Wrap(opUpdate, errs.Invalidf("update function is nil"))
	}
	var result V
	k := t.Key(key)
	changeErr, err := t.m.update(ctx, k, opts, func(s *Shard, old content) (next content, err error) {
		result, next, err = t.change(s, key, old, change, opts)
		return next, err
	})
	if err != nil {
		return zero, err
	}
	return result, changeErr
}

// GetAndDelete removes the entry under key, and returns its value.
func (t *Typed[K, V]) GetAndDelete(ctx context.Context, key K) (v V, found bool, err error) {
	v, err = t.Update(ctx, key, func(old V, found bool) (V, error) {
		if !found {
			return old, errs.ErrNotFound // an entry that is absent only for this handle must stay
		}
		return old, errs.ErrDeleteEntry
	}, WriteOptions{})
	if err == errs.ErrNotFound {
		return v, false, nil
	}
	return v, err == nil, err
}

// change decodes old, calls the caller's function, and encodes the result.
func (t *Typed[K, V]) change(s *Shard, key K, old content,
	change func(V, bool) (V, error), opts WriteOptions) (zero V, next content, err error) {
	if old.found && t.m.Checker.ignores(old.format) {
		old = content{}
	}
	var v V
	if old.found {
		v, err = t.decodeFormat(old.format, old.bytes)
		if err != nil {
			return zero, old, t.m.Wrap(opUpdate, t.m.Checker.unreadableError(err))
		}
	}
	v, err = change(v, old.found)
	if guard.Is(err, errs.ErrDeleteEntry) {
		return v, content{}, nil
	} else if err != nil {
		return v, old, err
	}
	updated := t.Value(key, v, &opts)
	if updated.Err == nil && old.mayHaveOtherFields() {
		updated.Bytes, updated.Err = t.codec.Plan.Merge(old.bytes, updated.Bytes)
	}
	next, err = t.m.newContent(s, t.keys.EncodeIn(new(value.KeyBuffer), key), old, updated)
	if err != nil {
		return zero, old, err
	}
	return v, next, nil
}

// update replaces the value under key with the result of change, which is called again after each conflict.
// If err is nil, the last call of change is the one that counts, and changeErr is the error that it
// returned. If that call panicked, so does update.
func (m *Map) update(ctx context.Context, key Key, opts WriteOptions,
	change func(s *Shard, old content) (content, error)) (changeErr, err error) {
	u := &update{change: change}
	u.ttl, err = m.keptTTL(opts)
	if err != nil {
		return nil, m.Wrap(opUpdate, err)
	}
	if err := key.Check(); err != nil {
		return nil, m.Wrap(opUpdate, err)
	}
	m.awaitWriteBack(ctx, key)
	m.forget(key)
	if err := m.Engine.CheckUsable(ctx); err != nil {
		return nil, m.Wrap(opUpdate, err)
	}
	s, err := m.shardOf(ctx, key)
	if err != nil {
		return nil, m.Wrap(opUpdate, err)
	}
	queue := updateKey{s, strings.Clone(key.Encoded)} // the queue can outlive its first caller
	if err := m.submitUpdate(ctx, queue, u); err != nil {
		return nil, err
	}
	if u.panic != nil {
		panic(u.panic)
	}
	if m.IsReplicated() { // an aborted update has read the entry, but written nothing
		m.Engine.ensureServing(ctx)
	}
	m.awaitMembers(ctx)
	return u.changeErr, nil
}

func (m *Map) submitUpdate(ctx context.Context, queue updateKey, u *update) error {
	done := m.Engine.expectMembers(m.waitsForAll)
	defer done() // the caller's function may call runtime.Goexit
	return m.Engine.updates.do(ctx, queue, u)
}

// newContent validates the value that an update has computed. An oversized value is rejected here,
// so that it cannot fail the other updates that share the write.
func (m *Map) newContent(s *Shard, key string, old content, v Value) (content, error) {
	if v.TTL == command.Remove {
		return content{}, m.Wrap(opUpdate, errUncacheable)
	}
	if err := m.CheckValue(v); err != nil {
		return content{}, m.Wrap(opUpdate, err)
	}
	if !m.HasTags() { // keep the entry readable, and subject to invalidation, for the maps that have a TagsFunc
		v.Tags = old.tags
	}
	if size := len(key) + len(v.Bytes) + len(v.Tags); size > s.Group.MaxOperation() {
		return content{}, m.Wrap(opUpdate, s.tooLargeError(size))
	}
	if m.Schema.Plan.Encoding() == value.Raw { // Bytes aliases the caller's value, and the write may outlive the call
		v.Bytes = append([]byte{}, v.Bytes...)
	}
	return content{v.Bytes, true, m.Target.Format.WithMarkOf(old.format), cmp.Or(v.TTL, old.ttl), v.Tags}, nil
}
