package call

import (
	"cmp"
	"context"
	"sync"

	"github.com/inelpandzic/imdgo"
)

// An invalidationMap is an [imdgo.InvalidationMap] that implements loadingMap.
type invalidationMap struct {
	*imdgo.InvalidationMap[string, Value]
}

// openLoading returns a map of any kind. It opens an InvalidationMap anew for each call, which must give the same
// values.
func (c *Caller) openLoading(name string) (loadingMap, error) {
	if !IsInvalidationMap(name) {
		return open[Value, loadingMap](c, name)
	}
	m, err := imdgo.OpenInvalidationMap[string, Value](c.cache, name, c.Release.mapOptions(name)...)
	if err != nil {
		return nil, err
	}
	return invalidationMap{m}, nil
}

// GetOrLoadMany calls GetOrLoad for all keys concurrently.
func (m invalidationMap) GetOrLoadMany(ctx context.Context, keys []string, load loadManyFunc,
	opts ...imdgo.WriteOption) (map[string]Value, error) {
	results := make([]Value, len(keys))
	failures := make([]error, len(keys))
	var loads sync.WaitGroup
	for i, key := range keys {
		loads.Go(func() { results[i], failures[i] = m.GetOrLoad(ctx, key, loadOne(load), opts...) })
	}
	loads.Wait()
	values := map[string]Value{}
	for i, key := range keys {
		if failures[i] == nil {
			values[key] = results[i]
		}
	}
	return values, cmp.Or(failures...)
}
