package kv

import (
	"fmt"
	"reflect"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// Schema is everything about a map that does not depend on the place of its entries.
type Schema[K value.Key, V any] struct {
	Store    *Store
	Usage    *Counters
	Name     string
	Target   command.Target
	Codec    *value.Codec[V]
	Defaults ReadOptions
	times
	lead int64 // a read renews an entry that has fewer nanoseconds left; 0 without MaxIdle
}

// NewSchema checks the arguments of OpenMap and OpenPartitionedMap. It also returns the options that
// the first write applies.
func NewSchema[K value.Key, V any](c *Store, name string, s MapOptions) (
	m Schema[K, V], declare []command.Option, err error) {
	if err := CheckName(name); err != nil {
		return m, nil, err
	}
	codec, err := value.NewCodec[V]()
	if err != nil {
		return m, nil, errs.Invalidf("%w", err)
	}
	if s.Err != nil {
		return m, nil, s.Err
	}
	usage := c.Usages.of(name)
	if s.times != (times{}) {
		usage.Times.Store(&s.times)
	}
	kind := command.NewMapType(uint8(value.KeyKindOf[K]()), uint8(codec.Encoding()))
	return Schema[K, V]{c, usage, name, command.Target{
		Type:     kind,
		Name:     name,
		Declared: len(s.Declare) > 0,
	}, codec, s.Read, s.times, int64(s.Idle - s.Idle/4)}, s.Declare, nil
}

func typeName[V any]() string { return reflect.TypeFor[V]().String() }

// WarnUnreadable warns that V cannot hold the value of an entry. Reads then miss the entry.
func (m *Schema[K, V]) WarnUnreadable(err error) {
	if values := typeName[V](); m.Store.Reminders.Due(m.Name + "\n" + values) {
		m.Store.Log.Warn("a map has entries of another type, which this node does not find; if the type has changed, "+
			"GetOrLoad and Set replace them", "event", "entries_unreadable",
			"map", m.Name, "type", values, "error", err)
	}
}

// WriteTTL returns the TTL of a write: the TTL of its options, else this node's default. The TTL of the
// map comes before that default.
func (m *Schema[K, V]) WriteTTL(opts WriteOptions) (command.TTL, error) {
	switch {
	case m.Idle != 0 && opts.TTL.Explicit:
		return opts.TTL, ErrIdle
	case opts.Err != nil || opts.TTL.Explicit:
		return opts.TTL, opts.Err
	case m.Idle != 0:
		return command.TTL{Nanoseconds: int64(m.Idle), Explicit: true}, nil
	}
	return command.TTL{Nanoseconds: int64(m.Store.Config.DefaultTTL)}, nil
}

// Encode returns the bytes of a key and a value, and checks their size. The bytes may belong to the
// caller's value. They are valid until its call returns.
func (m *Schema[K, V]) Encode(key K, v V) (k string, data []byte, err error) {
	if k, err = EncodeKey(key); err != nil {
		return "", nil, err
	}
	if data, err = m.Codec.Encode(v); err != nil {
		return "", nil, errs.Invalidf("%w", err)
	}
	if most := m.Store.Config.MaxValue; len(data) > most {
		return k, data, fmt.Errorf("%w: value of %d bytes, the maximum is %d (WithMaxValueSize)", errs.ErrTooLarge,
			len(data), most)
	}
	return k, data, nil
}

func EncodeKey[K value.Key](key K) (string, error) {
	k := value.EncodeKey(key)
	if len(k) > command.MaxKey {
		return "", fmt.Errorf("%w: key of %d bytes, the maximum is %d", errs.ErrTooLarge, len(k), command.MaxKey)
	}
	return k, nil
}

// decodedAs is the decoded value that an entry keeps for later readers with the same V. Without the
// struct, readers of any would also get the values of readers with another type.
type decodedAs[V any] struct{ value V }

// decode returns the decoded value. If a caller with the same V has decoded the value before,
// decode returns the same one.
func (m *Schema[K, V]) decode(t *fsm.Table, e *fsm.Entry, v *fsm.Value) (V, error) {
	if m.Codec.Encoding() == value.Raw {
		return m.Codec.Decode(v.Bytes())
	}
	if d, ok := e.Decoded(v).(*decodedAs[V]); ok {
		return d.value, nil
	}
	decoded, err := m.Codec.Decode(v.Bytes())
	if err != nil {
		return decoded, err
	}
	// A map with values of any type can hold a []byte. Callers may modify it, so it is not shared.
	if _, isBytes := any(decoded).([]byte); !isBytes {
		d := &decodedAs[V]{decoded}
		keepDecoded(t, e, v, d, &d.value)
	}
	return decoded, nil
}

// keepDecoded caches a decodedAs, and charges the memory of the value to which field points. A
// value that cannot be measured is not cached, because it could break the memory budget.
func keepDecoded(t *fsm.Table, e *fsm.Entry, v *fsm.Value, decoded, field any) {
	if bytes, ok := value.HeapSize(field, v.Bytes(), t.MaxDecoded(), fsm.AllocSize); ok {
		t.KeepDecoded(e, v, decoded, bytes)
	}
}

// NotStored counts loaded values that could not be stored.
func (m *Schema[K, V]) NotStored(err error, count int) {
	if m.Store.Background.Closing.Err() != nil {
		return
	}
	total := m.Store.Unstored.Add(uint64(count))
	if m.Store.Reminders.Due("unstored") {
		m.Store.Log.Warn("GetOrLoad could not store a loaded value", "event", "load_not_stored", "map", m.Name, "error",
			err, "total", total)
	}
}

func mismatch(known, wanted command.MapType) error {
	switch {
	case IsPartitioned(known) && !IsPartitioned(wanted):
		return fmt.Errorf("%w: it is a partitioned map; open it with OpenPartitionedMap, or use another name",
			errs.ErrMapMismatch)
	case !IsPartitioned(known) && IsPartitioned(wanted):
		return fmt.Errorf("%w: it is a replicated map; open it with OpenMap, or use another name", errs.ErrMapMismatch)
	}
	describe := func(t command.MapType) string {
		keys, values := (t &^ (PartitionedFlag | KeyedFlag)).Split()
		text := value.KeyKind(keys).String() + " keys and " + value.Encoding(values).String() + " values"
		if t&KeyedFlag != 0 {
			text = "PartitionKeyers as " + text
		}
		return text
	}
	return fmt.Errorf("%w: it has %s, not %s", errs.ErrMapMismatch, describe(known), describe(wanted))
}

// CheckName returns an error if a user's map cannot have this name.
func CheckName(name string) error {
	switch {
	case len(name) > command.MaxName:
		return errs.Invalidf("map name of %d bytes, the maximum is %d: %q…", len(name), command.MaxName, name[:32])
	case command.IsInternal(name):
		return errs.Invalidf("the map name %q begins with a zero byte: such names are for imdgo itself", name)
	}
	return nil
}

// Entry is a value with its version and its deadline.
type Entry[V any] struct {
	Value     V
	Version   uint64
	ExpiresAt time.Time
}

// Item is a key with its value.
type Item[K value.Key, V any] struct {
	Key   K
	Value V
}

// CheckCount returns an error if an operation writes too many entries.
func CheckCount(entries int) error {
	if entries <= command.MaxElements {
		return nil
	}
	return fmt.Errorf("%w: one operation has %d entries, and the maximum is %d; split the entries into several calls",
		errs.ErrTooLarge, entries, command.MaxElements)
}
