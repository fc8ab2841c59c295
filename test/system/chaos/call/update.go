package call

import (
	"context"
	"errors"
	"strings"

	"github.com/inelpandzic/imdgo"
)

// tally is the value type of the map Tallies. An update's ID is the Value of its call.
type tally struct {
	Sum       int64
	UpdateIDs []int64 // newest first
}

const maxUpdateIDs = 8

// updater is a replicated or partitioned map.
type updater[V any] interface {
	Update(ctx context.Context, key string, change func(V, bool) (V, error), opts ...imdgo.WriteOption) (V, error)
	Increment(ctx context.Context, key string, delta V, opts ...imdgo.WriteOption) (V, error)
}

var errAborted = errors.New("aborted by the harness")

func (c *Caller) update(ctx context.Context, req *Call, res *Result) error {
	if strings.HasSuffix(req.Map, Tallies) {
		m, err := open[tally, updater[tally]](c, req.Map)
		if err != nil {
			return err
		}
		t, err := change(ctx, m, req, func(old tally) tally {
			recent := old.UpdateIDs[:min(len(old.UpdateIDs), maxUpdateIDs-1)]
			return tally{old.Sum + 1, append([]int64{req.Value}, recent...)}
		})
		res.Value = t.Sum
		res.UpdateIDs = t.UpdateIDs
		return err
	}
	m, err := open[int64, updater[int64]](c, req.Map)
	if err != nil {
		return err
	}
	if req.Kind == Increment {
		res.Value, err = m.Increment(ctx, req.Keys[0], 1)
	} else {
		res.Value, err = change(ctx, m, req, func(old int64) int64 { return old + 1 })
	}
	return err
}

// change calls Update and returns the new value. If req.Abort is set, it returns the last value that the
// update function saw.
func change[V any](ctx context.Context, m updater[V], req *Call, next func(V) V) (V, error) {
	var seen V
	v, err := m.Update(ctx, req.Keys[0], func(old V, _ bool) (V, error) {
		seen = old
		if req.Abort {
			return old, errAborted
		}
		return next(old), nil
	})
	if errors.Is(err, errAborted) {
		return seen, nil
	}
	return v, err
}

// rewrite writes an entry again, with the same database version.
func rewrite(ctx context.Context, m updater[Value], key string) error {
	_, err := m.Update(ctx, key, func(old Value, found bool) (Value, error) {
		if !found {
			return old, imdgo.ErrNotFound
		}
		return Value{N: old.N, Padding: make([]byte, len(old.Padding)+1)}, nil
	})
	return err
}
