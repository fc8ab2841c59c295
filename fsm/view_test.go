package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// hookedBuffer calls onWrite before each write. It simulates events during a transfer.
type hookedBuffer struct {
	bytes.Buffer
	onWrite func()
}

func (m *hookedBuffer) Write(b []byte) (int, error) {
	m.onWrite()
	return m.Buffer.Write(b)
}

// A view does not change while the machine applies more log entries.
func TestViewIsUnchangedByLaterWrites(t *testing.T) {
	testtier.Standard(t)
	for seed := range testtier.Pick[uint64](8, 60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h, m := newHistory(seed), newReplica(t)
			apply := func(n int) {
				for range n {
					b := h.randomLogEntry()
					h.model.apply(b)
					if err := m.Apply(m.Index()+1, b.encode()); err != nil {
						t.Fatal(err)
					}
				}
			}
			for range 12 {
				apply(h.IntN(20))
				index, hash := m.Hash()
				view, err := m.View()
				if err != nil {
					t.Fatal(err)
				}
				w := &hookedBuffer{onWrite: func() { apply(h.IntN(5)) }}
				apply(h.IntN(20))
				n, err := view.WriteTo(w)
				if err != nil || n != view.Size() || n != int64(w.Len()) {
					t.Fatalf("wrote %d bytes, want %d, error %v", n, view.Size(), err)
				}
				if view.RetainedBytes() != 0 {
					t.Errorf("the view still retains %d bytes", view.RetainedBytes())
				}
				view.Close()
				if i, got := restoreReplica(t, w.Bytes()).Hash(); i != index || got != hash {
					t.Fatalf("the view at index %d with hash %x was restored as %d, %x", index, hash, i, got)
				}
			}
		})
	}
}

const (
	segmentSize = 512 // the number of entries that a walk copies at a time
	manyEntries = 5 * segmentSize
)

func TestViewOfManySegments(t *testing.T) {
	m, random := newReplica(t), rand.New(rand.NewPCG(1, 2))
	fill(m, manyEntries, func(i int) int64 { return int64(i%3) * hour })
	_, hash := m.Hash()
	view, err := m.View()
	if err != nil {
		t.Fatal(err)
	}
	keys := func() string { return fmt.Sprint("key", random.IntN(manyEntries)) }
	w := &hookedBuffer{onWrite: func() {
		for range 200 {
			m.do(m.Clock(), set(keys(), "changed", command.TTL{}), del(keys()), set(keys()+"new", "new", command.TTL{}))
		}
	}}
	if _, err := view.WriteTo(w); err != nil {
		t.Fatal(err)
	}
	view.Close()
	if got := restoreReplica(t, w.Bytes()).hash(); got != hash {
		t.Error("the restored state differs from the state at the time of the view")
	}
}

func TestOnlyOneViewAtATime(t *testing.T) {
	m := newReplica(t)
	m.do(1, set("k", "v", command.TTL{}))
	first, err := m.View()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.View(); !errors.Is(err, ErrViewOpen) {
		t.Errorf("second View() = %v, want ErrViewOpen", err)
	}
	first.Close()
	first.Close()
	second, err := m.View()
	if err != nil {
		t.Fatal(err)
	}
	defer second.Close()
	given := errors.New("too much to keep")
	second.Abort(given)
	if _, err := second.WriteTo(io.Discard); !errors.Is(err, given) {
		t.Errorf("WriteTo after Abort = %v, want %v", err, given)
	}
}

func TestResetAbortsOpenView(t *testing.T) {
	m := newReplica(t)
	m.do(1, set("k", "v", command.TTL{}))
	view, err := m.View()
	if err != nil {
		t.Fatal(err)
	}
	defer view.Close()
	m.Reset()
	if _, err := view.WriteTo(io.Discard); !errors.Is(err, ErrStateReplaced) {
		t.Errorf("WriteTo() = %v, want ErrStateReplaced", err)
	}
	m.do(1, set("k", "v", command.TTL{}))
}

// A view releases retained entries as they are read, and all of them on Close.
func TestViewRetainedBytes(t *testing.T) {
	m := newReplica(t)
	fill(m, 100, func(int) int64 { return 0 })
	view, err := m.View()
	if err != nil {
		t.Fatal(err)
	}
	m.do(m.Clock(), set("key1", "x", command.TTL{}), set("key1", "y", command.TTL{}), del("key2"),
		set("new", "z", command.TTL{}))
	e, v := m.Table(sessions.Name).Lookup(sessions.Type, "key3")
	want := 2*changedCost(v) + removedCost(e) // only the value of key1, but all of key2
	if e == nil || view.RetainedBytes() != want {
		t.Errorf("the view retains %d bytes for two entries, want %d", view.RetainedBytes(), want)
	}
	rest := m.Account().Used // plus the new entry, which is small
	m.do(m.Clock(), clearMap(), set("key1", "x", command.TTL{}))
	if got := view.RetainedBytes() - want; got != rest {
		t.Errorf("the view retains %d more bytes for the cleared map, want %d", got, rest)
	}
	view.Close()
	if len(m.Views.open) > 0 || len(m.Table(sessions.Name).current.Load().retentions) > 0 {
		t.Error("the machine still refers to a closed view")
	}
}

// BenchmarkView reports the longest time for which opening a view holds the machine's mutex.
func BenchmarkView(b *testing.B) {
	for _, n := range []int{10_000, 1_000_000, 5_000_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			m := filledMachine(b, n, 0, 0)
			var longest time.Duration
			for b.Loop() {
				begin := time.Now()
				view, err := m.View()
				longest = max(longest, time.Since(begin))
				if err != nil {
					b.Fatal(err)
				}
				view.Close()
			}
			b.ReportMetric(float64(longest.Microseconds()), "µs-longest")
		})
	}
}

// While a view is written, the heap size matches the accounted bytes: the entries, plus the
// retained entries that were overwritten, deleted or cleared. This holds at every moment, also
// right after the writer has read some entries.
func TestHeapMatchesAccountDuringView(t *testing.T) {
	testtier.Long(t)
	const n, size = 40_000, 200
	for name, change := range map[string]func(m *Machine, s *mapState, data []byte){
		"overwritten": func(m *Machine, s *mapState, data []byte) {
			for i := range n / 2 {
				key := []byte(benchKey(2 * i))
				s.put(s.find(key), key, data, nil, store.Header{Version: 1})
			}
		},
		"removed": func(m *Machine, s *mapState, data []byte) {
			for i := range n / 2 {
				s.remove(s.find([]byte(benchKey(2 * i))))
				s.put(nil, []byte(benchKey(n+i)), data, nil, store.Header{Version: 1})
			}
		},
		"cleared": func(m *Machine, s *mapState, data []byte) {
			table := m.Table(sessions.Name)
			for i := range n {
				e, v := table.Lookup(sessions.Type, benchKey(i))
				admit(table, e, v, new([size + size/2]byte), store.AllocSize(size+size/2))
			}
			m.executor.clear(s)
			m.worklist.finishMaps() // as after every log entry
			s = table.current.Load()
			for i := range n / 2 {
				s.put(nil, []byte(benchKey(i)), data, nil, store.Header{Version: 1})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, data := New(nil), make([]byte, size)
			empty := footprint.Heap()
			s := m.tables.createMap(sessions.Name, sessions.Type, mapOptions{limits: noLimits})
			for i := range n {
				s.put(nil, []byte(benchKey(i)), data, nil, store.Header{Version: 1})
			}
			view, err := m.View()
			if err != nil {
				t.Fatal(err)
			}
			defer view.Close()
			change(m, s, data)
			s = nil
			written, looked := 0, 0
			_, err = view.WriteTo(writerFunc(func(b []byte) (int, error) {
				written += len(b)
				if written >= looked {
					looked += int(view.Size() / 20)
					accounted := m.Account().Used + view.RetainedBytes()
					heap := footprint.Heap() - empty
					if off := heap - accounted; max(off, -off) > accounted/10 {
						return 0, fmt.Errorf("after %d of %d bytes: %d bytes are accounted, the heap has %d", written,
							view.Size(), accounted, heap)
					}
				}
				return len(b), nil
			}))
			if err != nil {
				t.Error(err)
			}
			runtime.KeepAlive(m)
		})
	}
}

type writerFunc func([]byte) (int, error)

func (w writerFunc) Write(p []byte) (int, error) { return w(p) }
