package imdgo

import (
	"context"
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

// DeleteEntry makes [Map.Update] remove the entry. No method returns it.
//
//nolint:staticcheck // ST1012: like fs.SkipDir, it is a signal rather than a failure
var DeleteEntry = errors.New("imdgo: delete the entry")

// Update changes the value under key in one step. No other write comes between the old and the new
// value. change gets the old value, or false if there is no entry. Update returns the value that
// change has returned. An existing entry keeps its deadline. The TTL in opts applies to a new
// entry. If V cannot hold the old value, the error is ErrMapMismatch.
//
// If change returns an error, Update writes nothing and returns the same error. If the error is
// [DeleteEntry], Update removes the entry and returns nil. In both cases, change has seen the
// newest value, as with [Linearizable]. If there is no entry, DeleteEntry writes nothing. Unlike
// Delete, it then does not stop a running [Map.GetOrLoad] from storing its value.
//
// change may run several times, and on another goroutine, but never after Update has returned. Only
// its last run counts. It may modify the old value, which is a copy. It must not wait, and must not
// call the cache, because the other callers of the key wait for it. If it panics, Update panics
// with an error that wraps the original one.
//
// A node combines concurrent updates of a key into one write. So readers and [Map.Watch] may see
// only the last of their values. Nodes update a key in turn, but other writes do not wait for one.
// If they change the key all the time, Update may not succeed before ctx ends. So to decrease a
// busy counter, call [Map.Increment] with a negative delta.
func (m *Map[K, V]) Update(ctx context.Context, key K, change func(old V, found bool) (V, error),
	opts ...WriteOption) (V, error) {
	return m.entries.update(ctx, key, change, opts)
}

// Increment adds delta to the integer under key, and returns the sum. A missing entry counts as 0.
// An existing entry keeps its deadline, so a counter with a TTL counts one window. An evicted
// counter begins at 0 again: use [NoEviction] for counters that matter.
//
// If V is no integer type, or the sum does not fit into V, the error is ErrInvalid. If the value
// under key is no integer, the error is ErrMapMismatch. In both cases, nothing changes.
func (m *Map[K, V]) Increment(ctx context.Context, key K, delta V, opts ...WriteOption) (V, error) {
	return m.entries.increment(ctx, key, delta, opts)
}

// Update changes the value under key in one step, see [Map.Update].
func (m *PartitionedMap[K, V]) Update(ctx context.Context, key K, change func(old V, found bool) (V, error),
	opts ...WriteOption) (V, error) {
	return m.entries.update(ctx, key, change, opts)
}

// Increment adds delta to the integer under key, and returns the sum, see [Map.Increment].
func (m *PartitionedMap[K, V]) Increment(ctx context.Context, key K, delta V, opts ...WriteOption) (V, error) {
	return m.entries.increment(ctx, key, delta, opts)
}

// keptTTL returns the TTL of a write that leaves the deadline of an existing entry as it is. With
// MaxIdle, the write is a use.
func (m *schema[K, V]) keptTTL(opts []WriteOption) (command.TTL, error) {
	ttl, err := m.ttl(opts)
	ttl.Keep = m.idle == 0
	return ttl, err
}

func (e *entries[K, V]) increment(ctx context.Context, key K, delta V, opts []WriteOption) (sum V, err error) {
	const what = "incrementing"
	integer, ok := e.codec.Integer()
	if !ok {
		return sum, wrap(what, e.name, invalid("%s is not stored as an integer: use Update", typeName[V]()))
	}
	ttl, err := e.keptTTL(opts)
	if err != nil {
		return sum, wrap(what, e.name, err)
	}
	k, err := encodeKey(key)
	if err != nil {
		return sum, wrap(what, e.name, err)
	}
	bits := value.Bits(delta)
	r, err := e.do(ctx, command.Increment, what, key, k, 0, func(dst []byte, patience uint64) []byte {
		return command.AppendIncrement(dst, patience, e.target, k, ttl, uint8(integer), bits)
	})
	if err != nil {
		return sum, err
	}
	return value.FromBits[V](r.Version), nil
}

const whatUpdates = "updating"

func (e *entries[K, V]) update(ctx context.Context, key K, change func(V, bool) (V, error),
	opts []WriteOption) (none V, err error) {
	if change == nil {
		return none, wrap(whatUpdates, e.name, invalid("a nil change"))
	}
	u := new(update)
	if u.ttl, err = e.keptTTL(opts); err != nil {
		return none, wrap(whatUpdates, e.name, err)
	}
	k, err := encodeKey(key)
	if err != nil {
		return none, wrap(whatUpdates, e.name, err)
	}
	if err := e.cache.usable(ctx); err != nil {
		return none, wrap(whatUpdates, e.name, err)
	}
	s, err := e.find(ctx, key, k)
	if err != nil {
		return none, wrap(whatUpdates, e.name, err)
	}
	var result V
	u.change = func(old content) (next content, err error) {
		result, next, err = e.change(s, key, old, change)
		return next, err
	}
	if err := e.cache.updates.do(ctx, updateKey{s, k}, u); err != nil {
		return none, err
	}
	if u.panic != nil {
		panic(*u.panic)
	}
	return result, u.refusal
}

// change runs the user's function on an encoded value.
func (e *entries[K, V]) change(s *shard, key K, old content, change func(V, bool) (V, error)) (V, content, error) {
	var v, none V
	var err error
	if old.found {
		if v, err = e.codec.Decode(old.bytes); err != nil {
			return none, old, wrap(whatUpdates, e.name, unreadable[V](err))
		}
	}
	if v, err = change(v, old.found); errors.Is(err, DeleteEntry) {
		return v, content{}, nil
	} else if err != nil {
		return v, old, err
	}
	k, data, err := e.encode(key, v)
	if size := len(k) + len(data); err == nil && size > s.group.MaxOperation() { // it must fail no other caller
		err = s.tooMuch(size)
	}
	if err != nil {
		return none, old, wrap(whatUpdates, e.name, err)
	}
	if e.codec.Encoding() == value.Raw { // the caller may return before the write
		data = append([]byte{}, data...)
	}
	return v, content{data, true}, nil
}

// unreadable is the error of a value that V cannot hold.
func unreadable[V any](err error) error {
	return fmt.Errorf("%w: the value is no %s: %w", ErrMapMismatch, typeName[V](), err)
}
