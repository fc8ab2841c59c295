package loader

import (
	"context"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/kv"
)

// Typed is GetOrLoad with the caller's types. Like [kv.Typed], it only converts; the loader works on
// encoded keys, and holds values as any.
type Typed[K value.Key, V any] struct {
	m      kv.Typed[K, V]
	loader *loader
}

// New returns the loader of a map. All maps of a node share the group.
func New[K value.Key, V any](m *kv.Map, g *Group) Typed[K, V] {
	return Typed[K, V]{kv.NewTyped[K, V](m), &loader{m, g}}
}

// Load is GetOrLoad for a key that is missing from a replicated map.
func (t *Typed[K, V]) Load(ctx context.Context, key K, load func(context.Context, K) (V, error),
	opts kv.WriteOptions) (V, error) {
	return t.loadOne(ctx, ctx, key, load, opts)
}

// Refresh reloads key in the background if its value in a replicated map is old.
func (t *Typed[K, V]) Refresh(ctx context.Context, key K, load func(context.Context, K) (V, error),
	opts kv.WriteOptions) {
	t.loader.refresh(ctx, oneFunc[K, V](load), opts, t.m.Peek(key))
}

// GetMany is GetOrLoadMany for a replicated map.
func (t *Typed[K, V]) GetMany(ctx context.Context, keys []K, load func(context.Context, []K) (map[K]V, error),
	opts kv.WriteOptions) (map[K]V, error) {
	values := t.m.GetMany(keys)
	if t.loader.RefreshAfter != 0 && load != nil {
		hits := make([]kv.Hit, 0, len(values))
		for key := range values {
			hits = append(hits, t.m.Peek(key))
		}
		t.loader.refresh(ctx, manyFunc[K, V](load), opts, hits...)
	}
	return t.loadMany(ctx, ctx, keys, values, load, opts)
}

// Read is GetOrLoad for a partitioned map.
func (t *Typed[K, V]) Read(ctx context.Context, key K, load func(context.Context, K) (V, error),
	opts kv.WriteOptions) (V, error) {
	soon, cancel := askContext(ctx, t.loader.Store)
	defer cancel()
	if v, hit, err := t.m.Read(soon, key, kv.Eventual); err == nil && load != nil {
		t.loader.refresh(ctx, oneFunc[K, V](load), opts, hit)
		return v, nil
	}
	return t.loadOne(ctx, soon, key, load, opts)
}

// ReadMany is GetOrLoadMany for a partitioned map.
func (t *Typed[K, V]) ReadMany(ctx context.Context, keys []K, load func(context.Context, []K) (map[K]V, error),
	opts kv.WriteOptions) (map[K]V, error) {
	soon, cancel := askContext(ctx, t.loader.Store)
	defer cancel()
	values, hits, _ := t.m.ReadMany(soon, keys) // keys that could not be read count as missing
	if load != nil {
		t.loader.refresh(ctx, manyFunc[K, V](load), opts, hits...)
	}
	return t.loadMany(ctx, soon, keys, values, load, opts)
}

func (t *Typed[K, V]) loadOne(ctx, soon context.Context, key K, load oneFunc[K, V], opts kv.WriteOptions) (V, error) {
	k, loaded := t.m.Key(key), make(map[string]any, 1)
	err := t.loader.load(ctx, soon, []kv.Key{k}, loaded, load, opts)
	v, _ := loaded[k.Encoded].(V) // else the zero value
	return v, err
}

// loadMany adds the missing keys to values.
func (t *Typed[K, V]) loadMany(ctx, soon context.Context, keys []K, values map[K]V, load manyFunc[K, V],
	opts kv.WriteOptions) (map[K]V, error) {
	var missing []K
	for _, key := range keys {
		if _, found := values[key]; !found {
			missing = append(missing, key)
		}
	}
	if len(missing) == 0 && load != nil {
		return values, nil
	}
	encoded, loaded := t.m.Keys(missing), make(map[string]any)
	if err := t.loader.load(ctx, soon, distinct(encoded), loaded, load, opts); err != nil {
		return nil, err
	}
	for i, key := range missing {
		if v, ok := loaded[encoded[i].Encoded]; ok {
			values[key], _ = v.(V) // else a nil interface
		}
	}
	return values, nil
}

// oneFunc is the load function of GetOrLoad, as a [source].
type oneFunc[K value.Key, V any] func(context.Context, K) (V, error)

func (f oneFunc[K, V]) isNil() bool  { return f == nil }
func (f oneFunc[K, V]) isMany() bool { return false }

func (f oneFunc[K, V]) load(ctx context.Context, keys []string) (map[string]any, error) {
	key, _ := value.DecodeKey[K](keys[0]) // it was encoded from a K
	v, err := f(ctx, key)
	return map[string]any{keys[0]: v}, err
}

// manyFunc is the load function of GetOrLoadMany, as a [source].
type manyFunc[K value.Key, V any] func(context.Context, []K) (map[K]V, error)

func (f manyFunc[K, V]) isNil() bool  { return f == nil }
func (f manyFunc[K, V]) isMany() bool { return true }

func (f manyFunc[K, V]) load(ctx context.Context, keys []string) (map[string]any, error) {
	typed := make([]K, len(keys))
	for i, key := range keys {
		typed[i], _ = value.DecodeKey[K](key) // it was encoded from a K
	}
	values, err := f(ctx, append([]K(nil), typed...)) // f may modify its argument
	loaded := make(map[string]any, len(keys))
	for i, key := range typed {
		if v, ok := values[key]; ok {
			loaded[keys[i]] = v
		}
	}
	return loaded, err
}
