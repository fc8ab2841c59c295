package manage

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// rawMap implements Map. It is a map of encoded keys and values.
type rawMap struct {
	kv     *kv.Map
	typed  kv.Typed[string, []byte]
	keys   value.KeyKind
	values value.Encoding
}

// Map implements Cache.
func (m *Manager) Map(name string) (opened Map, err error) {
	defer errs.Catch(m.cache.Fail, &err)
	existing, err := kv.OpenExisting(m.cache.Store, name)
	if err != nil {
		return nil, errs.Wrap("opening without the types", name, err)
	}
	keys, values := existing.Target.Type.Split()
	return &rawMap{existing, kv.NewTyped[string, []byte](existing), value.KeyKind(keys), value.Encoding(values)}, nil
}

// IsRaw implements Map.
func (m *rawMap) IsRaw() bool { return m.values == value.Raw }

// Read implements Map.
func (m *rawMap) Read(ctx context.Context, key string, linearizable bool) (Entry, error) {
	k, err := m.parseKey(key)
	if err != nil {
		return Entry{}, m.kv.Wrap("reading", err)
	}
	opts := kv.ReadOptions{Guarantee: node.Guarantee{Linearizable: linearizable}, Explicit: true}
	stored, hit, err := m.typed.Read(ctx, k.Encoded, opts)
	if err != nil {
		return Entry{}, m.kv.Wrap("reading", err)
	}
	return m.describe(key, stored, &hit.Entry), nil
}

func (m *rawMap) describe(key string, stored []byte, e *group.Entry) Entry {
	text, err := value.JSON(m.values, stored)
	if err != nil {
		text = nil
	}
	meta := m.kv.Meta(e)
	return Entry{Key: key, JSON: text, Stored: stored, Version: meta.Version, ExpiresAt: meta.ExpiresAt}
}

// options returns the options of a write.
func (m *rawMap) options(ttl *time.Duration) (s kv.WriteOptions) {
	if ttl != nil {
		s.TTL, s.Err = command.TTL{Nanoseconds: int64(*ttl), Explicit: true}, kv.CheckTTL(*ttl)
	}
	return s
}

// Set implements Map.
func (m *rawMap) Set(ctx context.Context, key string, value []byte, ttl *time.Duration) error {
	k, v, err := m.parse(key, value)
	if err != nil {
		return m.kv.Wrap("setting", err)
	}
	return m.kv.Set(ctx, k, v, m.options(ttl))
}

// SetIfVersion implements Map.
func (m *rawMap) SetIfVersion(ctx context.Context, key string, old uint64, value []byte,
	ttl *time.Duration) (now uint64, stored bool, err error) {
	k, v, err := m.parse(key, value)
	if err != nil {
		return 0, false, m.kv.Wrap("setting if the version is the same", err)
	}
	return m.kv.SetIfVersion(ctx, k, old, v, m.options(ttl))
}

// Delete implements Map.
func (m *rawMap) Delete(ctx context.Context, keys ...string) error {
	encoded := make([]kv.Key, len(keys))
	for i, key := range keys {
		var err error
		if encoded[i], err = m.parseKey(key); err != nil {
			return m.kv.Wrap("deleting", err)
		}
	}
	return m.kv.Delete(ctx, encoded)
}

// DeleteIfVersion implements Map.
func (m *rawMap) DeleteIfVersion(ctx context.Context, key string, old uint64) (deleted bool, err error) {
	k, err := m.parseKey(key)
	if err != nil {
		return false, m.kv.Wrap("deleting if the version is the same", err)
	}
	return m.kv.DeleteIfVersion(ctx, k, old)
}

// Expire implements Map.
func (m *rawMap) Expire(ctx context.Context, key string, ttl time.Duration) (found bool, err error) {
	k, err := m.parseKey(key)
	if err != nil {
		return false, m.kv.Wrap("changing a TTL", err)
	}
	return m.kv.Expire(ctx, k, ttl)
}

// Persist implements Map.
func (m *rawMap) Persist(ctx context.Context, key string) (found bool, err error) {
	k, err := m.parseKey(key)
	if err != nil {
		return false, m.kv.Wrap("removing a deadline", err)
	}
	return m.kv.Persist(ctx, k)
}

// Clear implements Map.
func (m *rawMap) Clear(ctx context.Context) error { return m.kv.Clear(ctx) }

func (m *rawMap) parseKey(key string) (kv.Key, error) {
	k, err := value.ParseKey(m.keys, key)
	if err != nil {
		return kv.Key{}, errs.Invalidf("%w", err)
	}
	return m.typed.Key(k), nil
}

func (m *rawMap) parse(key string, text []byte) (k kv.Key, v kv.Value, err error) {
	if k, err = m.parseKey(key); err != nil {
		return k, v, err
	}
	if v.Bytes, err = value.FromJSON(m.values, text); err != nil {
		return k, v, errs.Invalidf("%w", err)
	}
	return k, v, nil
}

// maxScanBytes is the size at which a page is full: that of its keys and its values, both stored
// and as JSON.
const maxScanBytes = 2 << 20

// Scan implements Map.
func (m *rawMap) Scan(ctx context.Context, prefix, cursor string, limit int) ([]Entry, string, error) {
	found, next, err := m.scan(ctx, prefix, cursor, limit)
	return found, next, m.kv.Wrap("scanning", err)
}

func (m *rawMap) scan(ctx context.Context, prefix, cursor string,
	limit int) (found []Entry, next string, err error) {
	defer errs.Catch(m.kv.Store.Fail, &err)
	if limit < 1 || limit > MaxScan {
		return nil, "", errs.Invalidf("limit %d: it must be between 1 and %d", limit, MaxScan)
	}
	at, err := parseCursor(cursor)
	if err := cmp.Or(err, m.kv.Store.Usable(ctx)); err != nil {
		return nil, "", err
	}
	shards, err := m.kv.Shards(ctx)
	if err != nil {
		return nil, "", err
	}
	if at.partition >= len(shards) {
		return nil, "", errs.Invalidf("the cursor names partition %d, but there are only %d partitions: begin again "+
			"without a cursor", at.partition, len(shards))
	}
	for size := 0; at.partition < len(shards); {
		if len(found) == limit || size > maxScanBytes {
			return found, at.String(), nil
		}
		page, err := shards[at.partition].Page(ctx,
			group.Selection{From: at.Cursor, Prefix: prefix, Limit: limit - len(found)})
		if err != nil {
			return nil, "", err
		}
		for _, e := range page.Entries {
			got := m.describe(value.KeyText(m.keys, e.Key), bytes.Clone(e.Bytes), &e)
			size += len(got.Key) + len(got.Stored) + len(got.JSON)
			found = append(found, got)
		}
		if at.Cursor = page.Next; !page.More {
			at = scanCursor{partition: at.partition + 1}
		}
	}
	return found, "", nil
}

// scanCursor is a position among the entries of a map.
type scanCursor struct {
	partition int // of a partitioned map
	group.Cursor
}

// String returns the cursor as text.
func (c scanCursor) String() string {
	return fmt.Sprintf("%d.%d.%d.%s", c.partition, c.Resets, c.After, c.Node)
}

func parseCursor(s string) (c scanCursor, err error) {
	_, _ = fmt.Sscanf(s, "%d.%d.%d.%s", &c.partition, &c.Resets, &c.After, &c.Node) // the comparison finds errors
	if s != "" && (c.partition < 0 || c.String() != s) {
		return scanCursor{}, errs.Invalidf("%.80q is no cursor of Scan", s)
	}
	return c, nil
}
