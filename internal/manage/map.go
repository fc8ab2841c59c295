package manage

import (
	"cmp"
	"context"
	"encoding"
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/status"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/monitor"
)

// Entry is an entry of a [Map]. Its memory belongs to the caller.
type Entry struct {
	Key  string // in the text form that [Map] describes
	JSON []byte // nil if the stored bytes have no JSON form
	// Stored is the value as the cache holds it: the bytes of a string or a []byte, and MessagePack
	// for all other types.
	Stored    []byte
	Raw       bool // Stored holds the bytes of a string or a []byte
	Version   uint64
	ExpiresAt time.Time // zero if the entry does not expire
	// Age is the time since the value was stored. A value that was derived from an older one has the age of that one.
	Age      time.Duration
	TagCount int

	// EditBlocker says why [Map.Set] would refuse any value for the entry, or is empty. Only [Map.Read] sets it.
	EditBlocker string
	// IsText reports whether the bytes in JSON are the text of a type such as slog.Level. Only [Map.Read] sets it.
	IsText bool

	format command.Format
}

// Map reads and writes a map whose Go types are unknown. Its methods mirror those of imdgo.Map, and are
// safe for concurrent use. In a write, a nil ttl selects the map's TTL.
//
// Keys are passed as text: a string unchanged, an integer in decimal, a [16]byte as 32 hexadecimal
// digits, and a struct or another array as a JSON array. Values are JSON, in which bytes that are not valid
// UTF-8 appear as {"base64": "…"}.
//
// A Map reads any value, but writes only scalars; see [Map.Set].
type Map struct {
	kv            *kv.Map
	status        *status.Status
	typed         bytesMap
	keyKind       value.KeyKind
	valueEncoding value.Encoding
	omitsJSON     bool
	warn          func(text string) // may be nil
}

// bytesMap is a *kv.Typed[string, []byte]. With that type in Map, every package that uses imdgo would compile all of
// its methods.
type bytesMap interface {
	Key(key string) kv.Key
	Read(ctx context.Context, key string, opts kv.ReadOptions) ([]byte, kv.Hit, error)
}

// Map opens an existing map, or returns ErrNotFound. The name of the default map is "".
func (m *Manager) Map(name string) (opened *Map, err error) {
	defer errs.Catch(m.engine.Fail, &err)
	existing, err := kv.OpenExisting(m.engine, name)
	if err != nil {
		return nil, errs.Wrap("opening", name, err)
	}
	keys := group.EntryKeyKind(existing.Target.Type)
	values := value.Encoding(existing.Target.Format.Encoding())
	typed := kv.NewTyped[string, []byte](existing)
	return &Map{kv: existing, status: m.status, typed: &typed, keyKind: keys, valueEncoding: values}, nil
}

// Evicts reports whether the named map exists, and may evict its entries.
func (m *Manager) Evicts(name string) bool {
	defer panics.Catch(m.engine.Fail)
	table := m.node.Find(name)
	if table == nil {
		return false
	}
	info, exists := table.Info()
	return exists && (info.Policy == command.S3FIFO || info.Policy == command.LRU)
}

// AwaitMap is like [Manager.Map], but first waits until this node knows whether the map exists, and holds its entries.
func (m *Manager) AwaitMap(ctx context.Context, name string) (opened *Map, err error) {
	defer errs.Catch(m.engine.Fail, &err)
	if err := m.engine.AwaitMap(forward.WaitForLeader(ctx), name); err != nil {
		return nil, errs.Wrap("opening", name, err)
	}
	return m.Map(name)
}

// AwaitMapForRemoval is like [Manager.AwaitMap], but first creates a map that a process has opened and never written.
// That process may be running its first load, which only a removal from the map can discard.
func (m *Manager) AwaitMapForRemoval(ctx context.Context, name string) (opened *Map, err error) {
	defer errs.Catch(m.engine.Fail, &err)
	opened, err = m.AwaitMap(ctx, name)
	if !errors.Is(err, errs.ErrNotFound) {
		return opened, err
	}
	if err := m.engine.CreateIfRegistered(forward.WaitForLeader(ctx), name); err != nil {
		return nil, errs.Wrap("opening", name, err)
	}
	return m.Map(name)
}

// WithoutJSON returns a copy of m whose reads leave [Entry.JSON] nil, which saves converting the values.
func (m *Map) WithoutJSON() *Map {
	without := *m
	without.omitsJSON = true
	return &without
}

// WithWarnings returns a copy of m that calls warn before it writes an entry that the application may not see.
func (m *Map) WithWarnings(warn func(text string)) *Map {
	with := *m
	with.warn = warn
	return &with
}

// IsRaw reports whether m writes strings or bytes, which are stored unchanged.
func (m *Map) IsRaw() bool { return m.valueEncoding == value.Raw }

// Read returns the entry under key.
func (m *Map) Read(ctx context.Context, key string, linearizable bool) (Entry, error) {
	k, err := m.parseKey(key)
	if err != nil {
		return Entry{}, m.kv.Wrap("reading", err)
	}
	opts := kv.ReadOptions{Guarantee: node.Guarantee{Linearizable: linearizable}, Explicit: true}
	stored, hit, err := m.typed.Read(forward.WaitForLeader(ctx), k.Encoded, opts)
	if err != nil {
		return Entry{}, m.kv.Wrap("reading", err)
	}
	e := m.newEntry(key, stored, &hit.Entry)
	h := m.kv.HandleFor(hit.Entry)
	e.EditBlocker = editBlocker(h, hit.Entry)
	e.IsText = !e.Raw && h.Schema.Plan.IsEditable() && hasText(h.Schema.ValueType)
	return e, nil
}

// hasText reports whether t, or a pointer to it, has a MarshalText method.
func hasText(t reflect.Type) bool {
	marshaler := reflect.TypeFor[encoding.TextMarshaler]()
	return t.Implements(marshaler) || reflect.PointerTo(t).Implements(marshaler)
}

func (m *Map) newEntry(key string, stored []byte, e *group.Entry) Entry {
	enc := cmp.Or(value.Encoding(e.Format.Encoding()), value.Raw) // tools see nil bytes as empty ones
	var text []byte
	if !m.omitsJSON {
		if converted, err := value.JSON(enc, stored); err == nil {
			text = converted
		}
	}
	return Entry{Key: key, JSON: text, Stored: stored, Raw: enc == value.Raw, Version: e.Version,
		ExpiresAt: m.kv.ExpiresAt(e.Expiry), Age: m.kv.Engine.Age(store.Birth(e.Birth)), TagCount: e.Tags.Len(),
		format: e.Format}
}

// Delete removes the entries under keys. In an invalidation map, it removes their values from all members.
func (m *Map) Delete(ctx context.Context, keys ...string) error {
	if m.IsInvalidation() {
		return m.kv.Wrap("deleting entries", m.invalidate(ctx, keys))
	}
	encoded := make([]kv.Key, len(keys))
	for i, key := range keys {
		var err error
		encoded[i], err = m.parseKey(key)
		if err != nil {
			return m.kv.Wrap("deleting entries", err)
		}
	}
	return m.kv.Delete(forward.WaitForLeader(ctx), encoded)
}

// DeleteIfVersion removes the entry under key if its version is old.
func (m *Map) DeleteIfVersion(ctx context.Context, key string, old uint64) (deleted bool, err error) {
	const op = "conditionally deleting entry"
	if m.IsInvalidation() {
		return false, m.kv.Wrap(op, errTrackingEntry)
	}
	k, err := m.parseKey(key)
	if err != nil {
		return false, m.kv.Wrap(op, err)
	}
	return m.kv.DeleteIfVersion(forward.WaitForLeader(ctx), k, old)
}

// Expire replaces the TTL of the entry under key.
func (m *Map) Expire(ctx context.Context, key string, ttl time.Duration) (found bool, err error) {
	const op = "changing a TTL"
	if m.hasMaxIdle() {
		return false, m.kv.Wrap(op, errMaxIdle)
	}
	k, err := m.parseKey(key)
	if err != nil {
		return false, m.kv.Wrap(op, err)
	}
	return m.kv.Expire(forward.WaitForLeader(ctx), k, ttl)
}

// Persist removes the TTL of the entry under key.
func (m *Map) Persist(ctx context.Context, key string) (found bool, err error) {
	const op = "removing a TTL"
	if m.hasMaxIdle() {
		return false, m.kv.Wrap(op, errMaxIdle)
	}
	k, err := m.parseKey(key)
	if err != nil {
		return false, m.kv.Wrap(op, err)
	}
	return m.kv.Persist(forward.WaitForLeader(ctx), k)
}

var errMaxIdle = errs.Invalidf("the map has MaxIdle, so its entries cannot be given another expiry")

// hasMaxIdle reports whether the application uses the map with MaxIdle: in this process or, if it has not opened the
// map, in another.
func (m *Map) hasMaxIdle() bool {
	if h := m.kv.HandleFor(group.Entry{}); !h.IsTool() {
		return h.Idle != 0
	}
	return slices.ContainsFunc(m.status.Maps(), func(info monitor.Map) bool {
		return info.Name == m.kv.Name && info.MaxIdle != 0
	})
}

// Clear removes all entries.
func (m *Map) Clear(ctx context.Context) error { return m.kv.Clear(forward.WaitForLeader(ctx)) }

func (m *Map) parseKey(key string) (kv.Key, error) {
	k, err := value.ParseKey(m.keyKind, key)
	if err != nil {
		return kv.Key{}, errs.Invalidf("%w", err)
	}
	return m.typed.Key(k), nil
}
