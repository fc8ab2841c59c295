package load

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/system"
)

func TestRecordersShareOneHistogram(t *testing.T) {
	all := newHistogram()
	var callers sync.WaitGroup
	for i := range 3 {
		callers.Go(func() {
			rec := recorder{histogram: all}
			for n := range 1000 {
				rec.Record(time.Duration(i*1000+n+1) * time.Microsecond)
			}
			rec.Flush()
		})
	}
	callers.Wait()
	got := all.summary()
	within := func(name string, got, want time.Duration) {
		if got < want*98/100 || got > want*102/100 {
			t.Errorf("%s is %v, want %v within 2 %%", name, got, want)
		}
	}
	within("p50", got.P50, 1500*time.Microsecond)
	within("p99", got.P99, 2970*time.Microsecond)
	within("max", got.Max, 3*time.Millisecond)
	if got.Count != 3000 {
		t.Errorf("Count = %d, want 3000", got.Count)
	}
}

func TestKeysAreSixteenBytesAndDiffer(t *testing.T) {
	if k := Key(1234567); k != "0000000001234567" {
		t.Errorf("Key(1234567) = %q, want it zero-padded to 16 digits", k)
	}
	if len(Value) != 100 {
		t.Errorf("len(Value) = %d, want 100", len(Value))
	}
}

// fakeNode is a node backed by a Go map.
type fakeNode struct {
	system.Node
	mu      sync.Mutex // guards the fields below
	entries map[string][]byte
	ttls    int   // number of writes with a TTL
	fail    error // returned by every call
}

func (m *fakeNode) Set(_ context.Context, _ int, key string, value []byte, ttl time.Duration) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if ttl != 0 {
		m.ttls++
	}
	m.entries[key] = value
	return m.fail
}

func (m *fakeNode) Get(_ context.Context, _ int, key string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.entries[key], m.fail
}

func newFakeNode() *fakeNode { return &fakeNode{entries: make(map[string][]byte)} }

func TestRunPerformsEachOperation(t *testing.T) {
	const keys = 150
	for _, op := range []system.Op{system.OpSet, system.OpGet} {
		m := newFakeNode()
		r, err := Run(context.Background(), m, Spec{
			Op:      op,
			Callers: 4,
			For:     20 * time.Millisecond,
			Keys:    keys,
		})
		if err != nil {
			t.Fatal(err)
		}
		if r.Ops < 100 || r.Failed != 0 || r.Elapsed < 20*time.Millisecond || r.Latency.Count == 0 {
			t.Errorf("%s: got %+v, want at least 100 operations over 20 ms, latencies, and no failures", op, r)
		}
		if writes := op != system.OpGet; writes != (len(m.entries) > 0) || len(m.entries) > keys {
			t.Errorf("%s: got %d entries, want none after reads and 1 to 150 after writes", op, len(m.entries))
		}
		if m.ttls > 0 {
			t.Errorf("%s: got %d writes with a TTL, want none", op, m.ttls)
		}
		if op == system.OpGet && r.Missed != r.Ops {
			t.Errorf("%d of %d reads of an empty node missed, want all", r.Missed, r.Ops)
		}
	}
}

func TestFailuresAreCountedAndNotTimed(t *testing.T) {
	m := newFakeNode()
	m.fail = errors.New("no")
	r, err := Run(context.Background(), m, Spec{Op: system.OpSet, Callers: 2, For: 5 * time.Millisecond, Keys: 1})
	if err != nil {
		t.Fatal(err)
	}
	if r.Ops != 0 || r.Failed == 0 || r.FirstFail != "no" || r.Latency.Count != 0 {
		t.Errorf("got %+v, want only failures, and no latencies", r)
	}
}
