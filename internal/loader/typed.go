package loader

import (
	"bytes"
	"context"
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/kv"
)

// Typed implements GetOrLoad for the caller's types. Like [kv.Typed], it only converts keys and values.
type Typed[K value.Key, V any] struct {
	Map    kv.Typed[K, V] // see [kv.Typed.UseForLoads]
	loader *loader
}

// New returns the loader of a map. All maps of a node share the group.
func New[K value.Key, V any](m *kv.Map, g *Group) Typed[K, V] {
	t := Typed[K, V]{kv.NewTyped[K, V](m), bind(m, g)}
	t.Map.UseForLoads()
	return t
}

// Load implements GetOrLoad. If [kv.Map.IsLocal] is true, the caller must already have tried [kv.Typed.Get].
func (t *Typed[K, V]) Load(ctx context.Context, key K, load func(context.Context, K) (V, error),
	opts kv.WriteOptions) (v V, err error) {
	var h hit
	if load == nil || !t.getChecked(ctx, key, &v, &h) {
		err = t.getOrLoad(ctx, []K{key}, oneFunc[K, V](load), opts, func(_ K, got V) { v = got })
		return v, err
	}
	t.loader.refresh(oneFunc[K, V](load), opts, []hit{h})
	return v, nil
}

// LoadOrRefresh implements GetOrLoad for a map with RefreshAfter. It may be called only if [kv.Map.IsLocal] is true.
func (t *Typed[K, V]) LoadOrRefresh(ctx context.Context, key K, load func(context.Context, K) (V, error),
	opts kv.WriteOptions) (v V, err error) {
	if t.Map.MayBeDue(key) || !t.Map.Get(key, &v) {
		return t.Load(ctx, key, load, opts)
	}
	return v, nil
}

// get is the lookup of GetOrLoad in the replica of a map for which [kv.Map.IsLocal] is true. If the entry may be due
// for a refresh, it sets *due.
func (t *Typed[K, V]) get(ctx context.Context, key K, v *V, due *hit) bool {
	mayBeDue := t.loader.refreshAfter != 0 && t.Map.MayBeDue(key)
	return (!mayBeDue && t.Map.Get(key, v)) || t.getChecked(ctx, key, v, due)
}

// getChecked reads the entry under key into *v and *h, if this node holds it, and the caller may use it. It is the
// exact form of the cheap tests in [kv.Typed.Get] and [kv.Typed.MayBeDue].
func (t *Typed[K, V]) getChecked(ctx context.Context, key K, v *V, h *hit) bool {
	found := t.Map.Peek(key)
	*h = fromKV(found)
	if !t.loader.isUsable(ctx, h) {
		return false
	}
	var err error
	*v, err = t.Map.DecodeHit(context.Background(), &found) // a local entry needs no wait
	return err == nil
}

// LoadMany implements GetOrLoadMany.
func (t *Typed[K, V]) LoadMany(ctx context.Context, keys []K, load func(context.Context, []K) (map[K]V, error),
	opts kv.WriteOptions) (map[K]V, error) {
	values := make(map[K]V, len(keys))
	if t.loader.isLocal() && load != nil {
		var hits []hit
		var missing []K
		for _, key := range keys {
			var v V
			var due hit
			found := t.get(ctx, key, &v, &due)
			if !found {
				missing = append(missing, key)
				continue
			}
			values[key] = v
			if due.Found() && t.loader.refreshAfter != 0 {
				hits = append(hits, due)
			}
		}
		t.loader.refresh(manyFunc[K, V](load), opts, hits)
		keys = missing
		if len(keys) == 0 {
			return values, nil
		}
	}
	err := t.getOrLoad(ctx, keys, manyFunc[K, V](load), opts, func(key K, v V) { values[key] = v })
	if err != nil {
		return nil, err
	}
	return values, nil
}

// getOrLoad passes the value of each key to yield. Each caller decodes its own copy of a loaded value, so
// it may modify the value, and sees the same dynamic type as callers that later read it from the cache.
func (t *Typed[K, V]) getOrLoad(ctx context.Context, keys []K, src source, opts kv.WriteOptions,
	yield func(K, V)) error {
	return t.loader.getOrLoad(ctx, t.Map.Keys(keys), src, opts, func(ctx context.Context, i int, h *hit) bool {
		found := toKV(h)
		v, err := t.Map.DecodeHit(ctx, &found)
		if err == nil {
			yield(keys[i], v)
		}
		return err == nil
	}, func(i int, r result) {
		v, err := t.Map.Decode(r.Bytes)
		if err != nil || r.Err != nil || r.err != nil {
			v, _ = r.original.(V)
		}
		yield(keys[i], v)
	})
}

// encode returns the result for a loaded value.
func encode[K value.Key, V any](m *kv.Map, key K, v V, opts *kv.WriteOptions) result {
	t := kv.NewTyped[K, V](m)
	r := result{found: true, Value: t.Value(key, v, opts), original: v}
	if m.Schema.Plan.Encoding() == value.Raw {
		r.Bytes = bytes.Clone(r.Bytes) // Bytes aliases v, which the load function may retain
	}
	return r
}

// oneFunc is the load function of GetOrLoad, as a [source].
type oneFunc[K value.Key, V any] func(context.Context, K) (V, error)

func (f oneFunc[K, V]) isNil() bool  { return f == nil }
func (f oneFunc[K, V]) isMany() bool { return false }

func (f oneFunc[K, V]) load(ctx context.Context, keys []string, t table, opts kv.WriteOptions) ([]result, error) {
	m := t.(kvTable).Map
	key := kv.DecodeKey[K](m, keys[0])
	v, err := f(ctx, key)
	if err != nil {
		return []result{{found: true, original: v}}, err
	}
	return []result{encode(m, key, v, &opts)}, nil
}

// manyFunc is the load function of GetOrLoadMany, as a [source].
type manyFunc[K value.Key, V any] func(context.Context, []K) (map[K]V, error)

func (f manyFunc[K, V]) isNil() bool  { return f == nil }
func (f manyFunc[K, V]) isMany() bool { return true }

func (f manyFunc[K, V]) load(ctx context.Context, keys []string, t table, opts kv.WriteOptions) ([]result, error) {
	m := t.(kvTable).Map
	typed := make([]K, len(keys))
	for i, key := range keys {
		typed[i] = kv.DecodeKey[K](m, key)
	}
	values, err := f(ctx, slices.Clone(typed)) // f may modify its argument
	if err != nil {
		return nil, err
	}
	results := make([]result, len(keys))
	for i, key := range typed {
		if v, ok := values[key]; ok {
			results[i] = encode(m, key, v, &opts)
		}
	}
	return results, nil
}
