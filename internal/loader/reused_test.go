package loader_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

type pooledKey struct{}

// A pooledContext is reused for the next request, as Gin's is.
type pooledContext struct{ tenant atomic.Int64 }

func (*pooledContext) Deadline() (time.Time, bool) { return time.Time{}, false }
func (*pooledContext) Done() <-chan struct{}       { return nil }
func (*pooledContext) Err() error                  { return nil }

// A wrappedContext never changes.
type wrappedContext struct {
	context.Context //nolint:containedctx // it is a context
}

func (c *pooledContext) Value(key any) any {
	if key == (pooledKey{}) {
		return int(c.tenant.Load())
	}
	return nil
}

// loadTenant asks for its tenant after a first query.
func loadTenant(ctx context.Context, _ int) (int, error) {
	time.Sleep(time.Second)
	tenant, _ := ctx.Value(pooledKey{}).(int)
	return tenant, nil
}

// giveUp calls GetOrLoad with a deadline that passes during the load.
func (f *fixture) giveUp(ctx context.Context, m intMap, key int, load func(context.Context, int) (int, error)) {
	ctx, cancel := context.WithTimeout(ctx, slow)
	defer cancel()
	_, err := m.GetOrLoad(ctx, key, load)
	f.wantErr(err, imdgo.ErrTimeout)
}

func TestLoadDoesNotReadAReusedContext(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m, inner := f.replicated(0, "m"), f.replicated(0, "inner")
		nested := func(ctx context.Context, key int) (int, error) { return inner.GetOrLoad(ctx, key, loadTenant) }
		request := new(pooledContext)
		request.tenant.Store(1)
		f.giveUp(request, m, 1, loadTenant)
		f.giveUp(wrappedContext{request}, m, 2, nested)
		f.giveUp(request, m, 3, returning(3, time.Second))
		f.giveUp(request, m, 4, loadTenant)
		request.tenant.Store(2)
		f.start(m, 4, returning(1, 0)).want(1) // a waiting caller loads for itself
		time.Sleep(time.Second)
		f.wantStored(m, 1, 0)
		f.wantStored(m, 2, 0)
		f.wantStored(inner, 2, 0)
		f.wantStored(m, 3, 3) // it has asked for no value
	})
}

func TestLoadKeepsTheValuesOfOtherContexts(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m, inner := f.replicated(0, "m"), f.replicated(0, "inner")
		nested := func(ctx context.Context, key int) (int, error) { return inner.GetOrLoad(ctx, key, loadTenant) }
		request := &wrappedContext{context.WithoutCancel(context.WithValue(f.Context(), pooledKey{}, 1))}
		f.giveUp(request, m, 1, loadTenant)
		f.giveUp(request, m, 2, nested)
		time.Sleep(2 * time.Second)
		f.wantStored(m, 1, 1)
		f.wantStored(m, 2, 1)
	})
}
