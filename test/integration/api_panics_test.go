package integration

import (
	"context"
	"errors"
	"log/slog"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// panickingClock panics once, when a chosen package reads the time. Many packages do so while holding a
// lock.
type panickingClock struct {
	imdgo.Clock
	caller atomic.Pointer[string] // function name prefix; nil disables the panic
}

// Elapsed implements [imdgo.Clock].
func (c *panickingClock) Elapsed() time.Duration {
	c.maybePanic()
	return c.Clock.Elapsed()
}

// Now implements [imdgo.Clock].
func (c *panickingClock) Now() time.Time {
	c.maybePanic()
	return c.Clock.Now()
}

func (c *panickingClock) maybePanic() {
	if within := c.caller.Load(); within != nil && calledFrom(*within) && c.caller.CompareAndSwap(within, nil) {
		panic("planted in " + *within)
	}
}

// calledFrom reports whether the call stack contains a function whose name starts with prefix.
func calledFrom(prefix string) bool {
	var pcs [64]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs[:])])
	for {
		f, more := frames.Next()
		if strings.HasPrefix(f.Function, "github.com/inelpandzic/imdgo/"+prefix) {
			return true
		}
		if !more {
			return false
		}
	}
}

// logLines collects log output.
type logLines struct {
	mu   sync.Mutex
	text strings.Builder
}

// Write implements io.Writer.
func (l *logLines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

// count returns the number of lines that contain all of words.
func (l *logLines) count(words ...string) (n int) {
	synctest.Wait() // for the queued records
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.text.String()) {
		if !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(line, word) }) {
			n++
		}
	}
	return n
}

// After a panic, the service continues without its cache, and the other nodes are unaffected.
func TestServiceSurvivesCachePanic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := new(logLines)
		c := imdgotest.NewCluster(t, 3,
			imdgotest.WithCacheOptions(imdgo.WithLogger(slog.New(slog.NewTextHandler(log, nil)))))
		ok(t, openPartitioned[string](t, c.Node("n1").Cache, "p").Set(ctx, "k", "v"))
		for _, pkg := range []string{"forward.", "internal/clock.", "internal/raft/group.",
			"internal/status/sampler.", "internal/node.", "internal/membership.", "internal/raft/proposer."} {
			clock := &panickingClock{Clock: c.Clock().Node("n3")}
			c.Stop("n3")
			n := c.Start("n3", imdgo.WithClock(clock))
			c.WaitReady()
			// In these packages, only the leader's code reads the time.
			if pkg == "internal/membership." || pkg == "internal/raft/proposer." {
				ok(t, n.Cache.Cluster().TransferLeadership(ctx, n.Cache.Stats().NodeID))
			}
			m, p := open[string, string](t, n.Cache, "m"), openPartitioned[string](t, n.Cache, "p")
			clock.caller.Store(&pkg)
			var callers sync.WaitGroup
			start := time.Now()
			for range 4 { // none of them hangs
				callers.Go(func() {
					for n.Cache.Readable() == nil && time.Since(start) < 5*time.Second {
						_ = m.Set(ctx, "k", "v", imdgo.TTL(time.Second))
						_, _ = m.GetEntry(ctx, "k", imdgo.Linearizable)
						_, _ = p.GetEntry(ctx, "k", imdgo.Linearizable)
						time.Sleep(50 * time.Millisecond)
					}
				})
			}
			callers.Wait()
			if clock.caller.Load() != nil {
				t.Errorf("%s does not read the time", pkg)
				continue
			}
			if log.count("event=node_panicked", "planted in "+pkg, "stack=") != 1 {
				t.Errorf("%s: panic was not logged exactly once", pkg)
			}
			wantFailedCache(t, n.Cache, m, p, pkg)
		}
		c.Stop("n3")
		wantLinearizable(t, "none", nil, c.Node("n1"))
	})
}

// wantFailedCache checks how a cache behaves after a panic.
func wantFailedCache(t *testing.T, c *imdgo.Cache, m *imdgo.Map[string, string],
	p *imdgo.PartitionedMap[string, string], pkg string) {
	t.Helper()
	start := time.Now()
	load := func(context.Context, string) (string, error) { return "loaded", nil }
	synctest.Wait()
	if v, found := m.Get("k"); found {
		t.Errorf("%s: Get returned %q", pkg, v)
	}
	for i, get := range []func(context.Context, string, func(context.Context, string) (string, error),
		...imdgo.WriteOption) (string, error){m.GetOrLoad, p.GetOrLoad} {
		if v, err := get(ctx, "k", load); v != "loaded" || err != nil {
			t.Errorf("%s: GetOrLoad %d returned %q, %v", pkg, i, v, err)
		}
	}
	_, read := m.GetEntry(ctx, "k")
	for i, err := range []error{m.Set(ctx, "k", "v"), p.Set(ctx, "k", "v"), m.Delete(ctx, "k"), c.Readable(),
		c.WaitReady(ctx), read} {
		if !errors.Is(err, imdgo.ErrClosed) || !strings.Contains(err.Error(), "planted in "+pkg) {
			t.Errorf("%s: call %d returned %v, want ErrClosed with the panic", pkg, i, err)
		}
	}
	for range m.All() {
		t.Errorf("%s: All has an entry", pkg)
	}
	for _, err := range m.Snapshot(ctx) {
		wantErr(t, err, imdgo.ErrClosed)
	}
	for _, path := range []string{"/metrics", "/api/v1/members", "/"} {
		r := httptest.NewRequest("GET", "http://localhost"+path, nil)
		admin.Handler(c, admin.WithoutAuth()).ServeHTTP(httptest.NewRecorder(), r)
	}
	if took := time.Since(start); took > time.Second {
		t.Errorf("%s: the calls took %v", pkg, took)
	}
}
