package manage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// MaxScan is the maximum number of entries that one call of [Map.Scan] returns.
const MaxScan = 1000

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
}

// Map reads and writes a map whose Go types are unknown. Its methods mirror those of imdgo.Map, and are
// safe for concurrent use. In a write, a nil ttl selects the map's TTL.
//
// Keys are passed as text: a string unchanged, an integer in decimal, a [16]byte as 32 hexadecimal
// digits, and a struct or another array as a JSON array. Values are JSON, in which bytes that are not valid
// UTF-8 appear as {"base64": "…"}.
//
// A Map reads any value, but writes only strings, numbers, booleans and bytes. For other values it returns
// ErrInvalid, because JSON does not determine their Go types. It cannot check a value against the
// application's type either. If that type cannot hold the value, the application's Get reports a miss, and
// its GetOrLoad replaces the entry. Values are written in the encoding that the application used last, and
// without a schema version. They are not marked, so a map with a TagsFunc does not read them.
type Map struct {
	kv            *kv.Map
	typed         bytesMap
	keyKind       value.KeyKind
	valueEncoding value.Encoding
}

// bytesMap is a *kv.Typed[string, []byte]. With that type in Map, every package that uses imdgo would compile all of
// its methods.
type bytesMap interface {
	Key(key string) kv.Key
	Read(ctx context.Context, key string, opts kv.ReadOptions) ([]byte, kv.Hit, error)
}

// Map opens an existing map, or returns ErrNotFound. The name of the default map is "".
func (m *Manager) Map(name string) (opened *Map, err error) {
	defer errs.Catch(m.store.Fail, &err)
	existing, err := kv.OpenExisting(m.store, name)
	if err != nil {
		return nil, errs.Wrap("opening", name, err)
	}
	keys := group.EntryKeyKind(existing.Target.Type)
	values := existing.Target.Format.Encoding()
	typed := kv.NewTyped[string, []byte](existing)
	return &Map{existing, &typed, keys, value.Encoding(values)}, nil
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
	return m.newEntry(key, stored, &hit.Entry), nil
}

func (m *Map) newEntry(key string, stored []byte, e *group.Entry) Entry {
	encoding := value.Encoding(e.Format.Encoding())
	text, err := value.JSON(encoding, stored)
	if err != nil {
		text = nil
	}
	meta := m.kv.Meta(e)
	return Entry{Key: key, JSON: text, Stored: stored, Raw: encoding == value.Raw, Version: meta.Version,
		ExpiresAt: meta.ExpiresAt}
}

// options returns the options of a write.
func (m *Map) options(ttl *time.Duration) (opts kv.WriteOptions) {
	if ttl != nil {
		opts.TTL = command.TTL{Nanoseconds: int64(*ttl), Explicit: true}
		opts.Err = kv.CheckTTL(*ttl)
	}
	return opts
}

// Set stores a value under key.
func (m *Map) Set(ctx context.Context, key string, value []byte, ttl *time.Duration) error {
	k, v, err := m.parse(ctx, key, value)
	if err != nil {
		return m.kv.Wrap("setting entry", err)
	}
	return m.kv.Set(forward.WaitForLeader(ctx), k, v, m.options(ttl))
}

// SetIfVersion stores a value if the entry's version is old. Version 0 matches a missing entry.
func (m *Map) SetIfVersion(ctx context.Context, key string, old uint64, value []byte,
	ttl *time.Duration) (version uint64, stored bool, err error) {
	k, v, err := m.parse(ctx, key, value)
	if err != nil {
		return 0, false, m.kv.Wrap("conditionally setting entry", err)
	}
	return m.kv.SetIfVersion(forward.WaitForLeader(ctx), k, old, v, m.options(ttl))
}

// Delete removes the entries under keys.
func (m *Map) Delete(ctx context.Context, keys ...string) error {
	if err := m.checkDeletable(); err != nil {
		return m.kv.Wrap("deleting entries", err)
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
	k, err := m.parseKey(key)
	if err := cmp.Or(m.checkDeletable(), err); err != nil {
		return false, m.kv.Wrap("conditionally deleting entry", err)
	}
	return m.kv.DeleteIfVersion(forward.WaitForLeader(ctx), k, old)
}

// checkDeletable rejects an invalidation map, where deleting an entry would remove the value of only one node.
func (m *Map) checkDeletable() error {
	if !m.kv.Target.Type.IsInvalidation() {
		return nil
	}
	return errs.Invalidf("each member has its own entries in an invalidation map: to remove KEY from all, "+
		"invalidate the tag %s", m.kv.KeyTag("KEY"))
}

// Expire replaces the TTL of the entry under key.
func (m *Map) Expire(ctx context.Context, key string, ttl time.Duration) (found bool, err error) {
	k, err := m.parseKey(key)
	if err != nil {
		return false, m.kv.Wrap("changing a TTL", err)
	}
	return m.kv.Expire(forward.WaitForLeader(ctx), k, ttl)
}

// Persist removes the TTL of the entry under key.
func (m *Map) Persist(ctx context.Context, key string) (found bool, err error) {
	k, err := m.parseKey(key)
	if err != nil {
		return false, m.kv.Wrap("removing a TTL", err)
	}
	return m.kv.Persist(forward.WaitForLeader(ctx), k)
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

func (m *Map) parse(ctx context.Context, key string, text []byte) (k kv.Key, v kv.Value, err error) {
	k, err = m.parseKey(key)
	if err != nil {
		return k, v, err
	}
	v.Bytes, err = value.FromJSON(m.valueEncoding, text)
	if err != nil {
		return k, v, errs.Invalidf("%w", err)
	}
	if !m.IsRaw() && value.IsInteger(v.Bytes) {
		v.Bytes, err = m.keepInt(ctx, k, v.Bytes)
	}
	return k, v, err
}

// keepInt makes an integer an int if it replaces one in a map of any, because the application may assert that type.
func (m *Map) keepInt(ctx context.Context, k kv.Key, integer []byte) ([]byte, error) {
	opts := kv.ReadOptions{Guarantee: node.Guarantee{Linearizable: true}, Explicit: true}
	old, _, err := m.typed.Read(forward.WaitForLeader(ctx), k.Encoded, opts)
	if err != nil && !errors.Is(err, errs.ErrNotFound) {
		return nil, err
	}
	return value.KeepInt(old, integer), nil
}

// maxScanBytes is the size at which Scan ends a page. Each entry counts with its key, its stored value and
// its JSON value.
const maxScanBytes = 2 << 20

// Scan returns the next page of entries whose keys start with prefix, in no particular order, and the
// cursor for the following page. Pass "" as the first cursor. The scan is complete when the returned cursor
// is "". A page holds at most limit entries and about 1 MiB. It may be short, or even empty, although more
// entries follow.
//
// An entry that exists throughout the scan is returned at least once, and may be returned twice if a
// partition's replica moves. A replicated map is read from local memory, so its cursor is valid only on
// this node, and only until the node installs a snapshot; otherwise Scan returns ErrAborted.
func (m *Map) Scan(ctx context.Context, prefix, cursor string, limit int) ([]Entry, string, error) {
	found, next, err := m.scan(forward.WaitForLeader(ctx), prefix, cursor, limit)
	return found, next, m.kv.Wrap("scanning", err)
}

func (m *Map) scan(ctx context.Context, prefix, cursor string,
	limit int) (found []Entry, next string, err error) {
	defer errs.Catch(m.kv.Store.Fail, &err)
	if limit < 1 || limit > MaxScan {
		return nil, "", errs.Invalidf("limit %d is not between 1 and %d", limit, MaxScan)
	}
	at, err := parseCursor(cursor)
	if err := cmp.Or(err, m.kv.Store.CheckUsable(ctx)); err != nil {
		return nil, "", err
	}
	shards, err := m.kv.Shards(ctx)
	if err != nil {
		return nil, "", err
	}
	if at.partition >= len(shards) {
		return nil, "", errs.Invalidf("cursor refers to partition %d, but there are only %d; restart the scan",
			at.partition, len(shards))
	}
	for size := 0; at.partition < len(shards); {
		if len(found) == limit || size > maxScanBytes {
			return found, at.String(), nil
		}
		page, err := shards[at.partition].Page(ctx,
			group.PageRequest{From: at.Cursor, Prefix: prefix, Limit: limit - len(found)})
		if err != nil {
			return nil, "", err
		}
		for _, e := range page.Entries {
			got := m.newEntry(value.KeyText(m.keyKind, e.Key), bytes.Clone(e.Bytes), &e)
			size += len(got.Key) + len(got.Stored) + len(got.JSON)
			found = append(found, got)
		}
		at.Cursor = page.Next
		if !page.More {
			at = scanCursor{partition: at.partition + 1}
		}
	}
	return found, "", nil
}

// scanCursor is a position among the entries of a map.
type scanCursor struct {
	partition int // always 0 in a replicated map
	group.Cursor
}

// String returns the cursor as text.
func (c scanCursor) String() string {
	return fmt.Sprintf("%d.%d.%d.%s", c.partition, c.Resets, c.After, c.Node)
}

func parseCursor(s string) (c scanCursor, err error) {
	_, _ = fmt.Sscanf(s, "%d.%d.%d.%s", &c.partition, &c.Resets, &c.After, &c.Node) // errors are detected below
	if s != "" && (c.partition < 0 || c.String() != s) {
		return scanCursor{}, errs.Invalidf("malformed cursor %.80q", s)
	}
	return c, nil
}
