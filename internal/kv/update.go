package kv

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
)

const (
	opIncrement = "incrementing entry"
	opUpdate    = "updating entry"
)

// keptTTL returns the TTL for a write that preserves the expiry of an existing entry. In a map with
// MaxIdle, the write resets the expiry instead.
func (m *Map) keptTTL(opts WriteOptions) (command.TTL, error) {
	ttl, err := m.WriteTTL(opts)
	ttl.Keep = m.Idle == 0
	return ttl, err
}

// increment adds delta to the integer under key. delta and sum are in two's complement. initial holds the
// TTL and the tags of a new entry.
func (m *Map) increment(ctx context.Context, key Key, delta uint64, initial Value,
	opts WriteOptions) (sum uint64, err error) {
	integer, ok := m.Schema.Plan.Integer()
	if !ok {
		return 0, m.Wrap(opIncrement, errs.Invalidf("%s is not stored as an integer: use Update", m.Schema.ValueType))
	}
	ttl, err := m.keptTTL(opts)
	if ttl = initial.TTL.Or(ttl); initial.TTL == command.Remove {
		err = cmp.Or(err, errUncacheable)
	}
	if err := cmp.Or(err, initial.TagsErr); err != nil {
		return 0, m.Wrap(opIncrement, err)
	}
	tags := initial.Tags
	r, err := m.do(ctx, opIncrement, command.Increment, key, len(tags), func(dst []byte, timeout uint64) []byte {
		target := m.opened.WithOptions(m.Target)
		return command.AppendIncrement(dst, timeout, target, key.Encoded, ttl, uint8(integer), delta, tags)
	})
	if err != nil {
		if e := (schemaError{}); errors.As(err, &e) {
			m.Checker.noteMismatch(e)
		}
	}
	return r.Version, err
}

// update replaces the value under key with the result of change, which is called again after each conflict.
// If err is nil, the last call of change is the one that counts, and changeErr is the error that it
// returned. If that call panicked, so does update.
func (m *Map) update(ctx context.Context, key Key, opts WriteOptions,
	change func(s *Shard, old content) (content, error)) (changeErr, err error) {
	u := &update{change: change}
	if u.ttl, err = m.keptTTL(opts); err != nil {
		return nil, m.Wrap(opUpdate, err)
	}
	if err := key.Check(); err != nil {
		return nil, m.Wrap(opUpdate, err)
	}
	m.forget(key)
	if err := m.Store.CheckUsable(ctx); err != nil {
		return nil, m.Wrap(opUpdate, err)
	}
	s, err := m.shardOf(ctx, key)
	if err != nil {
		return nil, m.Wrap(opUpdate, err)
	}
	queue := updateKey{s, strings.Clone(key.Encoded)} // the queue can outlive its first caller
	if err := m.Store.updates.do(ctx, queue, u); err != nil {
		return nil, err
	}
	if u.panic != nil {
		panic(u.panic)
	}
	return u.changeErr, nil
}

// mayHaveOtherFields reports whether c may contain struct fields that this process's value type lacks, and
// that an update must preserve. A matching schema version does not rule that out, because another release
// of the application can set the same number explicitly with SchemaVersion.
func (c content) mayHaveOtherFields() bool {
	return c.found && value.Encoding(c.format.Encoding()) == value.Msgpack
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
	if size := len(key) + len(v.Bytes) + len(v.Tags); size > s.Group.MaxOperation() {
		return content{}, m.Wrap(opUpdate, s.tooLargeError(size))
	}
	if m.Schema.Plan.Encoding() == value.Raw { // Bytes aliases the caller's value, and the write may outlive the call
		v.Bytes = append([]byte{}, v.Bytes...)
	}
	return content{v.Bytes, true, m.Target.Format, cmp.Or(v.TTL, old.ttl), v.Tags}, nil
}
