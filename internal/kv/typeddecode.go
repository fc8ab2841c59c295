package kv

import (
	"context"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/store"
)

// This file decodes values, and shares them through the read table.

// Decode decodes data. The result belongs to the caller.
func (t *Typed[K, V]) Decode(data []byte) (V, error) { return t.codec.Decode(data) }

// DecodeHit decodes the result of a lookup, and counts it as a hit or a miss.
func (t *Typed[K, V]) DecodeHit(ctx context.Context, h *Hit) (v V, err error) {
	defer errs.Catch(t.m.Engine.Fail, &err)
	if h.Found() {
		v, err = t.decode(h.Shard, &h.Entry)
	}
	if !h.Found() || err != nil {
		t.miss()
	}
	return v, t.m.finishRead(ctx, h, err)
}

// decode decodes the value of e. If e is in the local replica of s, the result may be cached and shared
// with other readers. If s is nil, the caller gets its own copy.
func (t *Typed[K, V]) decode(s *Shard, e *group.Entry) (V, error) {
	if own, v := e.Local(); own != nil && s != nil {
		return t.decodeShared(s.Table, own, v)
	}
	return t.decodeFormat(e.Format, e.Bytes)
}

// decodeFormat decodes a stored value. The result belongs to the caller.
func (t *Typed[K, V]) decodeFormat(f command.Format, data []byte) (v V, err error) {
	if f != t.format {
		data, err = t.m.Checker.Adapt(f, data)
		if err != nil {
			return v, err
		}
	}
	return t.codec.Decode(data)
}

// decodedAs is a decoded value in a read table. Without this wrapper, a reader with V = any would also receive the
// values that readers with other types have decoded.
type decodedAs[V any] struct {
	record store.DecodedValue
	value  V
}

// decodeShared returns the value that another reader has decoded from v, the value of e, or decodes it.
func (t *Typed[K, V]) decodeShared(table *fsm.Table, e *store.Entry, v *store.Value) (decoded V, err error) {
	found := table.WithDecoded(e, v)
	if shared, ok := t.sharedValue(found).(*decodedAs[V]); ok {
		return shared.value, nil
	}
	err = t.decodeAndShare(table, found, &decoded)
	return decoded, err
}

// decodeAndShare decodes found.Value into a zero variable, and offers the entry to the read table.
func (t *Typed[K, V]) decodeAndShare(table *fsm.Table, found store.Found, v *V) (err error) {
	f := found.Value.Format()
	data := found.Value.Bytes()
	if !t.decodesDirectly(f) {
		*v, err = t.decodeFormat(f, data)
		return err
	}
	var timed decoding
	if len(data) >= minTimedValue && t.mayNeedHeadroom(found.Entry) {
		timed = t.m.Engine.decoding.begin(fingerprintOf(found))
		defer timed.remember() // last, because concurrent readers of a new value all decode it
	}
	if err := t.codec.DecodeInto(data, v); err != nil {
		return err
	}
	shares := t.sharesValues
	if t.mayBeBytes {
		_, isBytes := any(*v).([]byte)
		shares = shares && !isBytes
	}
	if shares && timed.slot != nil {
		t.timeDecoding(timed)
	}
	if !table.Admits(found.Entry, shares) {
		return nil
	}
	if !shares {
		table.Admit(store.Found{Entry: found.Entry, Value: found.Value}, 0)
		return nil
	}
	shared := &decodedAs[V]{value: *v}
	shared.record.Value = shared
	found.Decoded = &shared.record
	t.share(table, found, &shared.value)
	*v = shared.value // whose slices may have been clipped
	return nil
}
