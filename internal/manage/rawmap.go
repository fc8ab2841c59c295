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
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// rawMap implements Map. It is a map of encoded keys and values.
type rawMap struct {
	kv.Map[string, []byte]
	keys   value.KeyKind
	values value.Encoding
}

// Map implements Cache.
func (m *Manager) Map(name string) (opened Map, err error) {
	c := m.cache.Store
	defer errs.Catch(c.Fail, &err)
	const what = "opening without the types"
	if name != "" && (c.Node.Find(name) == nil || name[0] == 0) {
		return nil, errs.Wrap(what, name, fmt.Errorf("%w: there is no such map", errs.ErrNotFound))
	}
	schema, _, err := kv.NewSchema[string, []byte](c, name, kv.MapOptions{})
	if err != nil {
		return nil, errs.Wrap(what, name, err)
	}
	schema.Usage = new(kv.Counters) // the reads of tools must not change the hit ratio that they show
	table := c.Node.Table(name)
	info, _ := table.Info()
	known, options := table.Opened(), info.Options()
	schema.Target.Type, schema.Target.Declared = known&^(kv.PartitionedFlag|kv.KeyedFlag), len(options) > 0
	home := kv.NewShard(c, name, table, schema.Target, c.Node, options)
	var shards kv.Router[string] = &kv.SingleShard[string]{home}
	if kv.IsPartitioned(known) {
		home = kv.NewHome(c, name, schema.Target.Type, known&kv.KeyedFlag != 0, options)
		parts := kv.NewPartitionRouter[string](schema.Target, home, options)
		parts.Inherits, parts.Scattered = true, known&kv.KeyedFlag != 0
		shards = parts
	}
	home.Inherit()
	keys, values := schema.Target.Type.Split()
	return &rawMap{kv.Map[string, []byte]{Schema: schema, Router: shards}, value.KeyKind(keys), value.Encoding(values)}, nil
}

// IsRaw implements Map.
func (m *rawMap) IsRaw() bool { return m.values == value.Raw }

// Read implements Map.
func (m *rawMap) Read(ctx context.Context, key string, linearizable bool) (Entry, error) {
	k, err := m.parseKey(key)
	if err != nil {
		return Entry{}, errs.Wrap("reading", m.Name, err)
	}
	e, err := m.ReadAs(ctx, k, kv.ReadOptions{Linearizable: linearizable})
	if err != nil {
		return Entry{}, errs.Wrap("reading", m.Name, err)
	}
	return m.describe(key, e), nil
}

func (m *rawMap) describe(key string, e kv.Entry[[]byte]) Entry {
	text, err := value.JSON(m.values, e.Value)
	if err != nil {
		text = nil
	}
	return Entry{Key: key, JSON: text, Stored: e.Value, Version: e.Version, ExpiresAt: e.ExpiresAt}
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
		return errs.Wrap("setting", m.Name, err)
	}
	return m.Map.Set(ctx, k, v, m.options(ttl))
}

// SetIfVersion implements Map.
func (m *rawMap) SetIfVersion(ctx context.Context, key string, old uint64, value []byte,
	ttl *time.Duration) (now uint64, stored bool, err error) {
	k, v, err := m.parse(key, value)
	if err != nil {
		return 0, false, errs.Wrap("setting if the version is the same", m.Name, err)
	}
	return m.Map.SetIfVersion(ctx, k, old, v, m.options(ttl))
}

// Delete implements Map.
func (m *rawMap) Delete(ctx context.Context, keys ...string) error {
	encoded := make([]string, len(keys))
	for i, key := range keys {
		var err error
		if encoded[i], err = m.parseKey(key); err != nil {
			return errs.Wrap("deleting", m.Name, err)
		}
	}
	return m.Map.Delete(ctx, encoded)
}

// DeleteIfVersion implements Map.
func (m *rawMap) DeleteIfVersion(ctx context.Context, key string, old uint64) (deleted bool, err error) {
	k, err := m.parseKey(key)
	if err != nil {
		return false, errs.Wrap("deleting if the version is the same", m.Name, err)
	}
	return m.Map.DeleteIfVersion(ctx, k, old)
}

// Expire implements Map.
func (m *rawMap) Expire(ctx context.Context, key string, ttl time.Duration) (found bool, err error) {
	k, err := m.parseKey(key)
	if err != nil {
		return false, errs.Wrap("changing a TTL", m.Name, err)
	}
	return m.Map.Expire(ctx, k, ttl)
}

// Persist implements Map.
func (m *rawMap) Persist(ctx context.Context, key string) (found bool, err error) {
	k, err := m.parseKey(key)
	if err != nil {
		return false, errs.Wrap("removing a deadline", m.Name, err)
	}
	return m.Map.Persist(ctx, k)
}

// Clear implements Map.
func (m *rawMap) Clear(ctx context.Context) error { return m.Map.Clear(ctx) }

func (m *rawMap) parseKey(key string) (string, error) {
	k, err := value.ParseKey(m.keys, key)
	if err != nil {
		return "", errs.Invalidf("%w", err)
	}
	return k, nil
}

func (m *rawMap) parse(key string, text []byte) (k string, v []byte, err error) {
	if k, err = m.parseKey(key); err != nil {
		return "", nil, err
	}
	if v, err = value.FromJSON(m.values, text); err != nil {
		return "", nil, errs.Invalidf("%w", err)
	}
	return k, v, nil
}

// maxScanBytes is the size at which a page is full: that of its keys and its values, both stored
// and as JSON.
const maxScanBytes = 2 << 20

// Scan implements Map.
func (m *rawMap) Scan(ctx context.Context, prefix, cursor string, limit int) ([]Entry, string, error) {
	found, next, err := m.scan(ctx, prefix, cursor, limit)
	return found, next, errs.Wrap("scanning", m.Name, err)
}

func (m *rawMap) scan(ctx context.Context, prefix, cursor string,
	limit int) (found []Entry, next string, err error) {
	defer errs.Catch(m.Store.Fail, &err)
	if limit < 1 || limit > MaxScan {
		return nil, "", errs.Invalidf("limit %d: it must be between 1 and %d", limit, MaxScan)
	}
	at, err := parseCursor(cursor)
	if err := cmp.Or(err, m.Store.Usable(ctx)); err != nil {
		return nil, "", err
	}
	shards, err := m.Router.Open(ctx)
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
		page, err := shards[at.partition].Group.Page(ctx, kv.Lookup(m.Target, kv.ReadOptions{}),
			group.Selection{From: at.Cursor, Prefix: prefix, Limit: limit - len(found)})
		if err != nil {
			return nil, "", err
		}
		for _, e := range page.Entries {
			got := m.describe(value.KeyText(m.keys, e.Key),
				kv.Entry[[]byte]{Value: bytes.Clone(e.Bytes), Version: e.Version,
					ExpiresAt: m.Store.ExpiresAt(e.Deadline)})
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
