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
	h := NewHost()
	h.nodes[1] = m
	return h
}

func TestProbeWritesContinueUntilStopped(t *testing.T) {
	h := newTestHost(&fakeNode{fails: 5})
	done := make(chan []Span)
	go func() {
		spans, err := h.probeWrites(1)
		if err != nil {
			t.Error(err)
		}
		done <- spans
	}()
	if _, err := h.watchFor(load.Key(10)); err != nil {
		t.Fatal(err)
	}
	for range 2 { // stopping is idempotent
		if _, err := h.stopProbeWrites(process.None{}); err != nil {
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
		if value, err := h.nodes[1].Get(context.Background(), 0, key); value != nil || err != nil {
			return value, err
		}
	}
	return nil, errors.New("timed out waiting for the entry")
}

func TestFillWritesEachKeyOnce(t *testing.T) {
	m := &fakeNode{fails: 2}
	h := newTestHost(m)
	if _, err := h.fill(FillArgs{Node: 1, From: 150, To: 1234}); err != nil {
		t.Fatal(err)
	}
	if len(m.entries) != 1084 || m.entries[load.Key(150)] == nil || m.entries[load.Key(1233)] == nil {
		t.Errorf("got %d entries, want 1084 with the keys 150 to 1233", len(m.entries))
	}
}

func TestUsageIncludesSubprocesses(t *testing.T) {
	h := newTestHost(&fakeNode{external: process.Usage{CPU: time.Hour, RSS: 1 << 50}})
	u, err := h.usage(true)
	if err != nil || u.CPU < time.Hour || u.RSS < 1<<50 || u.Heap <= 0 {
		t.Errorf("usage() = %+v, %v; want it to include the node's external usage", u, err)
	}
}

func TestCloseStopsNodesAndRemovesDirectories(t *testing.T) {
	m := new(fakeNode)
	h := newTestHost(m)
	dir := filepath.Join(t.TempDir(), "node")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	h.dirs = []string{dir}
	if err := h.Close(); err != nil || !m.closed {
		t.Errorf("Close() = %v, node closed = %v; want nil, true", err, m.closed)
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Stat of the node's directory after Close = %v, want ErrNotExist", err)
	}
}

func TestUnknownNodeOrSystemIsRejected(t *testing.T) {
	h := newTestHost(new(fakeNode))
	if _, err := h.load(LoadArgs{Node: 2}); err == nil {
		t.Error("load on an unknown node succeeded, want an error")
	}
	if _, err := h.open(OpenArgs{System: "oracle"}); err == nil {
		t.Error("open of an unknown system succeeded, want an error")
	}
}
