package manage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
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
	Editable  bool // Set may replace the value; only Read reports it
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
// A Map reads any value, but writes only strings, numbers, booleans and bytes. It writes through a handle that the
// application has opened in this process, which gives the type, the schema version, the tags and the TTL. Without one,
// it takes the type from the old value, writes no version, and refuses to replace an entry that has tags.
type Map struct {
	OmitsJSON bool // leave Entry.JSON nil, which saves converting the values; set it before the first read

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
	return &Map{kv: existing, typed: &typed, keyKind: keys, valueEncoding: value.Encoding(values)}, nil
}

// AwaitMap is like [Manager.Map], but first waits until this node knows whether the map exists, and holds its entries.
func (m *Manager) AwaitMap(ctx context.Context, name string) (opened *Map, err error) {
	defer errs.Catch(m.store.Fail, &err)
	if err := m.store.AwaitMap(forward.WaitForLeader(ctx), name); err != nil {
		return nil, errs.Wrap("opening", name, err)
	}
	return m.Map(name)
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
	_, _, err = m.writerFor(&hit.Entry)
	e.Editable = err == nil
	return e, nil
}

func (m *Map) newEntry(key string, stored []byte, e *group.Entry) Entry {
	encoding := value.Encoding(e.Format.Encoding())
	var text []byte
	if !m.OmitsJSON {
		if converted, err := value.JSON(encoding, stored); err == nil {
			text = converted
		}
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
	h, k, v, err := m.parse(ctx, key, value, m.options(ttl))
	if err != nil {
		return m.kv.Wrap("setting entry", err)
	}
	return h.Set(forward.WaitForLeader(ctx), k, v, m.options(ttl))
}

// SetIfVersion stores a value if the entry's version is old. Version 0 matches a missing entry.
func (m *Map) SetIfVersion(ctx context.Context, key string, old uint64, value []byte,
	ttl *time.Duration) (version uint64, stored bool, err error) {
	h, k, v, err := m.parse(ctx, key, value, m.options(ttl))
	if err != nil {
		return 0, false, m.kv.Wrap("conditionally setting entry", err)
	}
	return h.SetIfVersion(forward.WaitForLeader(ctx), k, old, v, m.options(ttl))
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
	k, err := m.parseKey(key)
	if m.IsInvalidation() {
		err = errTrackingEntry
	}
	if err != nil {
		return false, m.kv.Wrap("conditionally deleting entry", err)
	}
	return m.kv.DeleteIfVersion(forward.WaitForLeader(ctx), k, old)
}

// IsInvalidation reports whether m is an invalidation map.
func (m *Map) IsInvalidation() bool { return m.kv.Target.Type.IsInvalidation() }

var errTrackingEntry = errs.Invalidf("the entries of an invalidation map only track the values of its members: " +
	"to remove a value from all, delete the key that your program uses, without a condition")

// trackingKey matches the keys that an invalidation map lists, which show only the start of the application's.
var trackingKey = regexp.MustCompile(`#[0-9a-f]{16}$`)

func (m *Map) invalidate(ctx context.Context, keys []string) error {
	kind := value.KeyKind(m.kv.Target.Type.KeyKind())
	tags := make([]string, len(keys))
	for i, key := range keys {
		encoded, err := value.ParseKey(kind, key)
		if trackingKey.MatchString(key) {
			return errTrackingEntry
		} else if err != nil {
			return errs.Invalidf("%w", err)
		}
		tags[i] = m.kv.KeyTag(value.KeyText(kind, encoded))
	}
	return m.kv.Store.DeleteTags(forward.WaitForLeader(ctx), tags)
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
	if m.kv.HandleFor(&group.Entry{}).Idle != 0 {
		err = errs.Invalidf("an entry of a map with MaxIdle must expire")
	}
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

// parse returns the arguments of a write, and the handle that submits it.
func (m *Map) parse(ctx context.Context, key string, text []byte,
	opts kv.WriteOptions) (h *kv.Map, k kv.Key, v kv.Value, err error) {
	if k, err = m.parseKey(key); err != nil {
		return nil, k, v, err
	}
	latest := kv.ReadOptions{Guarantee: node.Guarantee{Linearizable: true}, Explicit: true}
	stored, old, err := m.typed.Read(forward.WaitForLeader(ctx), k.Encoded, latest)
	if err != nil && !errors.Is(err, errs.ErrNotFound) {
		return nil, k, v, err
	}
	h, plan, err := m.writerFor(&old.Entry)
	if err != nil {
		return nil, k, v, err
	}
	encoding := value.Encoding(h.Target.Format.Encoding())
	if plan != nil {
		v.Bytes, err = plan.FromJSON(text)
	}
	mayChangeType := h.Schema.Plan.IsUntyped() && !old.Format.Versioned()
	if plan == nil || (err != nil && mayChangeType) {
		v.Bytes, err = value.FromJSON(encoding, text)
	}
	if err != nil {
		return nil, k, v, errs.Invalidf("%w", err)
	}
	if encoding != value.Raw && value.IsInteger(v.Bytes) { // the application may assert that an any holds an int
		v.Bytes = value.KeepInt(stored, v.Bytes)
	}
	k, err = h.Prepare(k.Encoded, &v, &opts)
	return h, k, v, err
}

// writerFor returns the handle that can replace old, which may be missing, and the plan of the new value, if it is
// known.
func (m *Map) writerFor(old *group.Entry) (h *kv.Map, plan *value.Plan, err error) {
	const advice = "which only your program can write: delete the entry, and let your program load it again"
	h = m.kv.HandleFor(old)
	switch {
	case m.IsInvalidation():
		return nil, nil, errTrackingEntry
	case old.Format.Marked() && !h.HasTags():
		return nil, nil, fmt.Errorf("%w: the entry has tags, which this member cannot compute: "+
			"send the write to a member that uses the entry", errs.ErrMapMismatch)
	case !h.Schema.Plan.IsEditable():
		return nil, nil, errs.Invalidf("the map's values are of type %.80s, %s", h.Schema.ValueType, advice)
	case h.Schema.Versioned:
		return h, h.Schema.Plan, nil
	case old.Format.Encoding() != uint8(value.Msgpack) || h.Target.Format.Encoding() != uint8(value.Msgpack):
		return h, nil, nil
	}
	if plan = value.PlanLike(old.Bytes, old.Format.Versioned()); plan == nil {
		return nil, nil, errs.Invalidf("the entry holds a value of a type %s", advice)
	}
	return h, plan, nil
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
