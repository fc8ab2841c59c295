package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/load"
	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// fakeNode is a node backed by a Go map, with a fixed external usage.
type fakeNode struct {
	system.Node
	external process.Usage
	closed   bool

	mu      sync.Mutex // guards the fields below
	entries map[string][]byte
	fails   int // number of writes that will fail
}

func (m *fakeNode) Set(_ context.Context, _ int, key string, value []byte, _ time.Duration) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fails > 0 {
		m.fails--
		return errors.New("injected failure")
	}
	m.entries[key] = value
	return nil
}

func (m *fakeNode) SetMany(ctx context.Context, caller int, keys []string, value []byte, ttl time.Duration) error {
	for _, key := range keys {
		if err := m.Set(ctx, caller, key, value, ttl); err != nil {
			return err
		}
	}
	return nil
}

func (m *fakeNode) Get(_ context.Context, _ int, key string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.entries[key], nil
}

func (m *fakeNode) ExternalUsage(context.Context) (process.Usage, error) { return m.external, nil }
func (m *fakeNode) Close() error                                         { m.closed = true; return nil }

func newTestHost(m *fakeNode) *Host {
	m.entries = make(map[string][]byte)
	return &Host{node: m}
}

func TestProbeWritesContinueUntilStopped(t *testing.T) {
	h := newTestHost(&fakeNode{fails: 5})
	done := make(chan []Span)
	go func() {
		var spans []Span
		if err := h.ProbeWrites(struct{}{}, &spans); err != nil {
			t.Error(err)
		}
		done <- spans
	}()
	if _, err := h.watchFor(load.Key(10)); err != nil {
		t.Fatal(err)
	}
	for range 2 { // stopping is idempotent
		if err := h.StopProbeWrites(struct{}{}, nil); err != nil {
			t.Fatal(err)
		}
	}
	spans := <-done
	if len(spans) < 1 {
		t.Error("no write was acknowledged")
	}
	for _, w := range spans {
		if w.End < w.Start {
			t.Errorf("write started at %d, after its end at %d", w.Start, w.End)
		}
	}
}

// watchFor waits until there is an entry under key.
func (h *Host) watchFor(key string) ([]byte, error) {
	for start := time.Now(); time.Since(start) < 10*time.Second; time.Sleep(time.Millisecond) {
		if value, err := h.node.Get(context.Background(), 0, key); value != nil || err != nil {
			return value, err
		}
	}
	return nil, errors.New("timed out waiting for the entry")
}

func TestFillWritesEachKeyOnce(t *testing.T) {
	m := &fakeNode{fails: 2}
	h := newTestHost(m)
	if err := h.Fill(1234, nil); err != nil {
		t.Fatal(err)
	}
	if len(m.entries) != 1234 || m.entries[load.Key(0)] == nil || m.entries[load.Key(1233)] == nil {
		t.Errorf("got %d entries, want 1234 with the keys 0 to 1233", len(m.entries))
	}
}

func TestUsageIncludesSubprocesses(t *testing.T) {
	h := newTestHost(&fakeNode{external: process.Usage{CPU: time.Hour, RSS: 1 << 50}})
	var u process.Usage
	err := h.Usage(true, &u)
	if err != nil || u.CPU < time.Hour || u.RSS < 1<<50 || u.Heap <= 0 {
		t.Errorf("Usage() = %+v, %v; want it to include the node's external usage", u, err)
	}
}

func TestCloseStopsNodeAndRemovesDirectory(t *testing.T) {
	m := new(fakeNode)
	h := newTestHost(m)
	dir := filepath.Join(t.TempDir(), "node")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	h.dir = dir
	if err := h.Close(); err != nil || !m.closed {
		t.Errorf("Close() = %v, node closed = %v; want nil, true", err, m.closed)
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Stat of the node's directory after Close = %v, want ErrNotExist", err)
	}
}

func TestUnknownSystemIsRejected(t *testing.T) {
	h := newTestHost(new(fakeNode))
	if err := h.Open(OpenArgs{System: "oracle"}, nil); err == nil {
		t.Error("open of an unknown system succeeded, want an error")
	}
}
