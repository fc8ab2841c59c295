package call

import (
	"context"
	"sync/atomic"
	"time"
)

// Source returns the present value of the source of all loads. The source is the machine's clock,
// because it never stops changing, and all processes can read it.
func Source() int64 { return time.Now().UnixNano() }

// load calls GetOrLoad or GetOrLoadMany. The load function reads the source, and then pauses.
func load(ctx context.Context, m entries, q *Call, a *Answer) error {
	var loaded atomic.Bool // the function may run after the call has returned
	defer func() { a.Loaded = loaded.Load() }()
	one := func(context.Context, string) (Value, error) {
		defer time.Sleep(q.Slow)
		loaded.Store(true)
		return Value{N: Source()}, nil
	}
	if q.Kind == Load {
		v, err := m.GetOrLoad(ctx, q.Keys[0], one)
		a.Value = v.N
		return err
	}
	values, err := m.GetOrLoadMany(ctx, q.Keys, func(ctx context.Context, missing []string) (map[string]Value, error) {
		v, err := one(ctx, "")
		values := map[string]Value{}
		for _, key := range missing {
			values[key] = v
		}
		return values, err
	})
	a.Values = map[string]int64{}
	for key, v := range values {
		a.Values[key] = v.N
	}
	return err
}
