package kv

import (
	"cmp"
	"context"
	"errors"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
)

const opIncrement = "incrementing entry"

// Increment adds delta to the integer under key, and returns the sum.
func (t *Typed[K, V]) Increment(ctx context.Context, key K, delta V, opts WriteOptions) (sum V, err error) {
	var bits uint64
	var initial Value
	if _, ok := t.codec.Plan.Integer(); ok { // otherwise increment fails
		bits = value.Bits(delta)
		t.applyFuncs(&initial, key, delta, &opts)
	}
	bits, err = t.m.increment(ctx, t.Key(key), bits, initial, opts)
	if err != nil {
		return sum, err
	}
	return value.FromBits[V](bits), nil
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
	ttl = initial.TTL.Or(ttl)
	if initial.TTL == command.Remove {
		err = cmp.Or(err, errUncacheable)
	}
	if err := cmp.Or(err, initial.TagsErr); err != nil {
		return 0, m.Wrap(opIncrement, err)
	}
	tags := initial.Tags
	// The state machine accepts one schema version per operation, but a map with Authoritative may read two. The local
	// entry tells which one to try first. Each further attempt follows another write that has changed the version.
	format := m.Target.Format
	if m.Checker.inherited != format {
		format = m.formatToIncrement(m.readLocally(key).Format)
	}
	for {
		r, err := m.do(ctx, opIncrement, command.Increment, key, len(tags), func(dst []byte, timeout uint64) []byte {
			target := m.opened.WithOptions(m.Target)
			target.Format = format
			return command.AppendIncrement(dst, timeout, target, key.Encoded, ttl, uint8(integer), delta, tags)
		})
		mismatch, isMismatch := errors.AsType[schemaError](err)
		if !isMismatch {
			return r.Version, err
		}
		next := m.formatToIncrement(mismatch.stored)
		if next == format {
			m.Checker.noteMismatch(mismatch)
			return 0, err
		}
		format = next
	}
}

// formatToIncrement returns the map's format, with the schema version of a stored value if the map can read that.
func (m *Map) formatToIncrement(stored command.Format) command.Format {
	if !stored.Versioned() || m.Checker.IsForeign(stored) {
		return m.Target.Format
	}
	return m.Target.Format.WithSchema(stored.Schema())
}
