package imdgo

import (
	"context"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/manage"
)

// rawMap implements manage.Map. It is a map of encoded keys and values.
type rawMap struct {
	entries[string, []byte]
	keys   value.KeyKind
	values value.Encoding
}

// Map implements manage.Cache.
func (m managed) Map(name string) (opened manage.Map, err error) {
	c := m.cache
	defer forward.Catch(c.fail, &err)
	const what = "opening without the types"
	if name != "" && (c.node.Find(name) == nil || name[0] == 0) {
		return nil, wrap(what, name, fmt.Errorf("%w: there is no such map", ErrNotFound))
	}
	schema, _, err := newSchema[string, []byte](c, name, nil)
	if err != nil {
		return nil, wrap(what, name, err)
	}
	schema.usage = new(usage) // the reads of tools must not change the hit ratio that they show
	table := c.node.Table(name)
	info, _ := table.Info()
	known, options := table.Opened(), info.Options()
	schema.target.Type, schema.target.Declared = known&^(partitionedFlag|keyedFlag), len(options) > 0
	home := newShard(c, name, table, schema.target, c.node, options)
	var shards places[string] = &everyNode[string]{home}
	if isPartitioned(known) {
		home = newHome(c, name, schema.target.Type, known&keyedFlag != 0, options)
		parts := newPartitions[string](schema.target, home, options)
		parts.inherits, parts.scattered = true, known&keyedFlag != 0
		shards = parts
	}
	home.inherit()
	keys, values := schema.target.Type.Split()
	return &rawMap{entries[string, []byte]{schema, shards}, value.KeyKind(keys), value.Encoding(values)}, nil
}

// IsRaw implements manage.Map.
func (m *rawMap) IsRaw() bool { return m.values == value.Raw }

// Read implements manage.Map.
func (m *rawMap) Read(ctx context.Context, key string, linearizable bool) (manage.Entry, error) {
	k, err := m.parseKey(key)
	if err != nil {
		return manage.Entry{}, wrap("reading", m.name, err)
	}
	e, err := m.readAs(ctx, k, readSettings{Linearizable: linearizable})
	if err != nil {
		return manage.Entry{}, wrap("reading", m.name, err)
	}
	return m.entry(key, e), nil
}

func (m *rawMap) entry(key string, e Entry[[]byte]) manage.Entry {
	text, err := value.JSON(m.values, e.Value)
	if err != nil {
		text = nil
	}
	return manage.Entry{Key: key, JSON: text, Stored: e.Value, Version: uint64(e.Version), ExpiresAt: e.ExpiresAt}
}

// options returns the options of a write.
func (m *rawMap) options(ttl *time.Duration) []WriteOption {
	if ttl == nil {
		return nil
	}
	return []WriteOption{TTL(*ttl)}
}

// Set implements manage.Map.
func (m *rawMap) Set(ctx context.Context, key string, value []byte, ttl *time.Duration) error {
	k, v, err := m.parse(key, value)
	if err != nil {
		return wrap("setting", m.name, err)
	}
	return m.set(ctx, k, v, m.options(ttl))
}

// SetIfVersion implements manage.Map.
func (m *rawMap) SetIfVersion(ctx context.Context, key string, old uint64, value []byte,
	ttl *time.Duration) (now uint64, stored bool, err error) {
	k, v, err := m.parse(key, value)
	if err != nil {
		return 0, false, wrap("setting if the version is the same", m.name, err)
	}
	version, stored, err := m.setIfVersion(ctx, k, Version(old), v, m.options(ttl))
	return uint64(version), stored, err
}

// Delete implements manage.Map.
func (m *rawMap) Delete(ctx context.Context, keys ...string) error {
	encoded := make([]string, len(keys))
	for i, key := range keys {
		var err error
		if encoded[i], err = m.parseKey(key); err != nil {
			return wrap("deleting", m.name, err)
		}
	}
	return m.delete(ctx, encoded)
}

// DeleteIfVersion implements manage.Map.
func (m *rawMap) DeleteIfVersion(ctx context.Context, key string, old uint64) (deleted bool, err error) {
	k, err := m.parseKey(key)
	if err != nil {
		return false, wrap("deleting if the version is the same", m.name, err)
	}
	return m.deleteIfVersion(ctx, k, Version(old))
}

// Expire implements manage.Map.
func (m *rawMap) Expire(ctx context.Context, key string, ttl time.Duration) (found bool, err error) {
	k, err := m.parseKey(key)
	if err != nil {
		return false, wrap("changing a TTL", m.name, err)
	}
	return m.expire(ctx, k, ttl)
}

// Persist implements manage.Map.
func (m *rawMap) Persist(ctx context.Context, key string) (found bool, err error) {
	k, err := m.parseKey(key)
	if err != nil {
		return false, wrap("removing a deadline", m.name, err)
	}
	return m.persist(ctx, k)
}

// Clear implements manage.Map.
func (m *rawMap) Clear(ctx context.Context) error { return m.clear(ctx) }

func (m *rawMap) parseKey(key string) (string, error) {
	k, err := value.ParseKey(m.keys, key)
	if err != nil {
		return "", invalid("%w", err)
	}
	return k, nil
}

func (m *rawMap) parse(key string, text []byte) (k string, v []byte, err error) {
	if k, err = m.parseKey(key); err != nil {
		return "", nil, err
	}
	if v, err = value.FromJSON(m.values, text); err != nil {
		return "", nil, invalid("%w", err)
	}
	return k, v, nil
}
