package invalidation_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/telemetry/loglimit"
)

// timeout is the cache's timeout in these tests.
const timeout = 5 * time.Second

// whole is the only shard of a replicated map.
var whole = invalidation.Position{Index: 0, Total: 1}

// A node runs a Manager, and is its Node, its Memory and its log.
type node struct {
	*invalidation.Manager
	t *testing.T

	failed context.Context
	fail   context.CancelCauseFunc

	limit, reserved atomic.Int64

	mu  sync.Mutex // guards log
	log strings.Builder
}

// run calls test in virtual time, with a new node.
func run(t *testing.T, test func(*testing.T, *node)) {
	synctest.Test(t, func(t *testing.T) {
		n := &node{t: t}
		n.failed, n.fail = context.WithCancelCause(context.Background())
		n.limit.Store(1 << 30)
		var goroutines panics.Group
		n.Manager = invalidation.NewManager(invalidation.Config{
			Node:       n,
			Memory:     n,
			Goroutines: &goroutines,
			Closing:    t.Context(),
			Timeout:    timeout,
			Log:        hclog.New(&hclog.LoggerOptions{Output: n, Mutex: &n.mu}),
			LogLimiter: new(loglimit.Limiter),
		})
		t.Cleanup(goroutines.Wait)
		test(t, n)
	})
}

func (n *node) Context() context.Context    { return n.failed }
func (n *node) Failure() error              { return context.Cause(n.failed) }
func (n *node) Limit() int64                { return n.limit.Load() }
func (n *node) Reserve(bytes int64)         { n.reserved.Add(bytes) }
func (n *node) Write(b []byte) (int, error) { return n.log.Write(b) }

func (n *node) hasLogged(event string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return strings.Contains(n.log.String(), "event="+event)
}

// A remover hands its operations to the test, which decides their outcome.
type remover struct {
	node       *node
	set        invalidation.Set
	outage     atomic.Uint64
	operations chan *operation
}

func (n *node) newRemover() *remover { return &remover{node: n, operations: make(chan *operation)} }

func (r *remover) Set() *invalidation.Set                      { return &r.set }
func (r *remover) SharesQueue(other invalidation.Remover) bool { return other == r }
func (r *remover) Outage(invalidation.Position) uint64         { return r.outage.Load() }
func (r *remover) LogField() (key, value string)               { return "map", "test" }

func (r *remover) Remove(ctx context.Context, at invalidation.Position, keys []invalidation.Key) ([]string, error) {
	op := &operation{ctx: ctx, at: at, done: make(chan struct{})}
	for _, key := range keys {
		op.keys = append(op.keys, key.Encoded)
	}
	slices.Sort(op.keys)
	select {
	case r.operations <- op:
	case <-ctx.Done():
		return nil, errs.ErrTimeout
	}
	select {
	case <-op.done:
		return op.removed, op.err
	case <-ctx.Done():
		return nil, errs.ErrTimeout
	}
}

// An operation is one call of Remove.
type operation struct {
	ctx  context.Context
	at   invalidation.Position
	keys []string // sorted; empty for a Clear

	removed []string
	err     error
	done    chan struct{}
}

// finish makes Remove return, and lets the queue process the result.
func (op *operation) finish(err error, removed ...string) {
	op.removed = removed
	op.err = err
	close(op.done)
	synctest.Wait()
}

func (op *operation) apply() { op.finish(nil, op.keys...) }

func keysOf(names ...string) (keys []invalidation.Key) {
	for _, name := range names {
		keys = append(keys, invalidation.Key{Encoded: name, Route: name})
	}
	return keys
}

// add invalidates keys in a replicated map.
func (r *remover) add(keys ...string) []invalidation.Ticket {
	r.node.t.Helper()
	return r.addToShards(keysOf(keys...))
}

func (r *remover) addToShards(batches ...[]invalidation.Key) []invalidation.Ticket {
	r.node.t.Helper()
	tickets, err := r.node.Add(r, batches)
	if err != nil {
		r.node.t.Fatal(err)
	}
	return tickets
}

// next waits for the next operation.
func (r *remover) next() *operation {
	r.node.t.Helper()
	select {
	case op := <-r.operations:
		return op
	case <-time.After(time.Hour):
		r.node.t.Fatal("no operation was sent")
		return nil
	}
}

// expect waits for the next operation, which must remove keys, or be a Clear if there are none.
func (r *remover) expect(keys ...string) *operation {
	r.node.t.Helper()
	op := r.next()
	if !slices.Equal(op.keys, keys) {
		r.node.t.Fatalf("the operation removes %q, want %q", op.keys, keys)
	}
	return op
}

// wantHidden checks which of the keys "a" to "d" reads of a replicated map miss.
func (r *remover) wantHidden(want ...string) {
	r.node.t.Helper()
	var got []string
	for _, key := range []string{"a", "b", "c", "d"} {
		if r.set.IsActive() && r.set.Hides(whole, key) {
			got = append(got, key)
		}
	}
	if !slices.Equal(got, want) {
		r.node.t.Fatalf("the hidden keys are %q, want %q", got, want)
	}
}
