package kv

import (
	"context"
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// keptTTL returns the TTL of a write that leaves the deadline of an existing entry as it is. With
// MaxIdle, the write is a use.
func (m *Schema[K, V]) keptTTL(opts WriteOptions) (command.TTL, error) {
	ttl, err := m.WriteTTL(opts)
	ttl.Keep = m.Idle == 0
	return ttl, err
}

func (e *Map[K, V]) Increment(ctx context.Context, key K, delta V, opts WriteOptions) (sum V, err error) {
	const what = "incrementing"
	integer, ok := e.Codec.Integer()
	if !ok {
		return sum, errs.Wrap(what, e.Name, errs.Invalidf("%s is not stored as an integer: use Update", typeName[V]()))
	}
	ttl, err := e.keptTTL(opts)
	if err != nil {
		return sum, errs.Wrap(what, e.Name, err)
	}
	k, err := EncodeKey(key)
	if err != nil {
		return sum, errs.Wrap(what, e.Name, err)
	}
	bits := value.Bits(delta)
	r, err := e.do(ctx, command.Increment, what, key, k, 0, func(dst []byte, patience uint64) []byte {
		return command.AppendIncrement(dst, patience, e.Target, k, ttl, uint8(integer), bits)
	})
	if err != nil {
		return sum, err
	}
	return value.FromBits[V](r.Version), nil
}

const whatUpdates = "updating"

func (e *Map[K, V]) Update(ctx context.Context, key K, change func(V, bool) (V, error),
	opts WriteOptions) (none V, err error) {
	if change == nil {
		return none, errs.Wrap(whatUpdates, e.Name, errs.Invalidf("a nil change"))
	}
	u := new(update)
	if u.ttl, err = e.keptTTL(opts); err != nil {
		return none, errs.Wrap(whatUpdates, e.Name, err)
	}
	k, err := EncodeKey(key)
	if err != nil {
		return none, errs.Wrap(whatUpdates, e.Name, err)
	}
	if err := e.Store.Usable(ctx); err != nil {
		return none, errs.Wrap(whatUpdates, e.Name, err)
	}
	s, err := e.find(ctx, key, k)
	if err != nil {
		return none, errs.Wrap(whatUpdates, e.Name, err)
	}
	var result V
	u.change = func(old content) (next content, err error) {
		result, next, err = e.change(s, key, old, change)
		return next, err
	}
	if err := e.Store.updates.do(ctx, updateKey{s, k}, u); err != nil {
		return none, err
	}
	if u.panic != nil {
		panic(*u.panic)
	}
	return result, u.refusal
}

// change runs the user's function on an encoded value.
func (e *Map[K, V]) change(s *Shard, key K, old content, change func(V, bool) (V, error)) (V, content, error) {
	var v, none V
	var err error
	if old.found {
		if v, err = e.Codec.Decode(old.bytes); err != nil {
			return none, old, errs.Wrap(whatUpdates, e.Name, unreadable[V](err))
		}
	}
	if v, err = change(v, old.found); errors.Is(err, errs.ErrDeleteEntry) {
		return v, content{}, nil
	} else if err != nil {
		return v, old, err
	}
	k, data, err := e.Encode(key, v)
	if size := len(k) + len(data); err == nil && size > s.Group.MaxOperation() { // it must fail no other caller
		err = s.tooMuch(size)
	}
	if err != nil {
		return none, old, errs.Wrap(whatUpdates, e.Name, err)
	}
	if e.Codec.Encoding() == value.Raw { // the caller may return before the write
		data = append([]byte{}, data...)
	}
	return v, content{data, true}, nil
}

// unreadable is the error of a value that V cannot hold.
func unreadable[V any](err error) error {
	return fmt.Errorf("%w: the value is no %s: %w", errs.ErrMapMismatch, typeName[V](), err)
}
