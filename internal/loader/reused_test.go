package loader_test

import (
	"cmp"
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

func (c *pooledContext) Value(key any) any {
	if key == (pooledKey{}) {
		return int(c.tenant.Load())
	}
	return nil
}

// A wrappedContext never changes.
type wrappedContext struct{ context.Context }

// A cyclicContext holds a context that is derived from it.
type cyclicContext struct {
	pooledContext
	child context.Context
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
		f.equal("warnings", f.log.count("event=load_context_reused map=m"), 1)
		f.equal("advice for Fiber v2", f.log.count("c.UserContext() with Fiber v2") > 0, true)
	})
}

// The nested call ignores the cancellation of the outer load, so it is still waiting when its own load is canceled.
func TestNestedLoadWithoutItsValuesFailsOnlyItsCaller(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m, inner := f.replicated(0, "m"), f.replicated(0, "inner")
		var queries atomic.Int64
		nestedErr := make(chan error, 1)
		nested := func(ctx context.Context, key int) (int, error) {
			v, err := inner.GetOrLoad(context.WithoutCancel(ctx), key, func(ctx context.Context, key int) (int, error) {
				queries.Add(1)
				return loadTenant(ctx, key)
			})
			nestedErr <- err
			return v, err
		}
		f.giveUp(new(pooledContext), m, 1, nested)
		f.start(inner, 1, returning(7, 0)).want(7)
		f.wantErr(<-nestedErr, context.Canceled)
		f.equal("queries", queries.Load(), 1)
	})
}

func TestContextThatRefersToItselfCountsAsReused(t *testing.T) {
	run(t, 1, func(f *fixture) {
		m := f.replicated(0, "m")
		request := new(cyclicContext)
		request.tenant.Store(1)
		request.child = context.WithoutCancel(request)
		f.giveUp(request, m, 1, loadTenant)
		time.Sleep(2 * time.Second)
		f.wantStored(m, 1, 0)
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

// Neither call counts as nested, but both get their values through the context of the outer load.
func TestPrefetchAndOtherCacheNoticeLostValues(t *testing.T) {
	run(t, 3, func(f *fixture) {
		m, inner, other := f.replicated(0, "m"), f.replicated(0, "inner"), f.replicated(1, "other")
		innerErrs := make(chan error, 2)
		prefetch := func(ctx context.Context, key int) (int, error) {
			f.calls.Go(func() {
				time.Sleep(slow)
				_, err := inner.GetOrLoad(context.WithoutCancel(ctx), key, loadTenantOrDefault)
				innerErrs <- err
			})
			return 1, nil
		}
		f.startWith(new(pooledContext), m, 1, prefetch).want(1)
		f.giveUp(new(pooledContext), m, 2, func(ctx context.Context, key int) (int, error) {
			v, err := other.GetOrLoad(context.WithoutCancel(ctx), key, loadTenantOrDefault)
			innerErrs <- err
			return v, err
		})
		f.wantErr(<-innerErrs, context.Canceled)
		f.wantErr(<-innerErrs, context.Canceled)
		f.wantStored(inner, 1, 0)
		f.wantStored(other, 2, 0)
	})
}

// loadTenantOrDefault never returns 0, which wantStored takes for no entry.
func loadTenantOrDefault(ctx context.Context, key int) (int, error) {
	tenant, err := loadTenant(ctx, key)
	return cmp.Or(tenant, -1), err
}
