package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/snapshot"
)

// restoreReplica returns a machine with the state of a snapshot stream.
func restoreReplica(t testing.TB, stream []byte) *replica {
	t.Helper()
	b := NewBuilder()
	d := snapshot.NewDecoder(b.Record)
	_, err := d.Write(stream)
	if err := errors.Join(err, d.Close()); err != nil {
		t.Fatal(err)
	}
	r := newReplica(t)
	r.Adopt(b)
	return r
}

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

// A restored node returns the same results as the others.
func TestRestoredReplicaMatchesOthers(t *testing.T) {
	h, m := newHistory(7), newReplica(t)
	other := newReplica(t)
	for i := range 400 {
		b := h.randomLogEntry()
		want := slices.Concat(h.model.apply(b)...)
		for _, r := range []*replica{m, other} {
			r.delivered = nil
			if err := r.Apply(uint64(i+1), b.encode()); err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(r.delivered, want) {
				t.Fatalf("batch %d: %v, want %v", i, r.delivered, want)
			}
		}
		if i%37 == 0 {
			var stream bytes.Buffer
			view, err := m.View()
			if err != nil {
				t.Fatal(err)
			}
			if _, err := view.WriteTo(&stream); err != nil {
				t.Fatal(err)
			}
			view.Close()
			other = restoreReplica(t, stream.Bytes())
		}
	}
	if m.hash() != other.hash() {
		t.Error("the nodes have different states")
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

func TestBuilderRejectsInvalidRecords(t *testing.T) {
	head := appendHeader(nil, 1, 2, 3, 4, 1<<20, 0, command.Budget{Bytes: 1})
	table := appendMap(nil, &mapContents{mapType: 1, mapOptions: mapOptions{limits: noLimits}}, "m")
	entry := appendEntryHeader(nil, "k", store.NewValue(store.Header{Version: 4}, nil, nil))
	from := appendOrigin(nil, 1, &origin{
		firstPending: 1,
		maxNotAfter:  9,
		rows:         []row{{1, 9, command.Result{Code: 1}}},
	}, 0)
	for name, records := range map[string][][]byte{
		"record before the header": {table},
		"two heads":                {head, head},
		"empty record":             {head, {}},
		"unknown type":             {head, {99}},
		"truncated head":           {head[:10]},
		"entry without a map":      {head, entry},
		"truncated entry":          {head, table, entry[:len(entry)-1]},
		"repeated entry":           {head, table, entry, entry},
		"repeated map":             {head, table, table},
		"truncated map":            {head, table[:5]},
		"repeated origin":          {head, from, from},
		"budget of 0 bytes":        {appendHeader(nil, 1, 2, 3, 4, 5, 0, command.Budget{})},
		"long name of a member":    {append(slices.Clone(head), make([]byte, command.MaxName+1)...)},
		"entries above the limit": {appendHeader(nil, 1, 2, 3, 4, store.Cost(1, 0)-1, 0, command.Budget{Bytes: 1}),
			table, entry},
		"time after 292 years": {appendHeader(nil, 1, math.MaxInt64, 3, 4, 5, 0, command.Budget{Bytes: 1})},
		"maximum version":      {appendHeader(nil, 1, 2, 3, math.MaxUint64, 5, 0, command.Budget{Bytes: 1})},
		"limit of 0 bytes":     {appendHeader(nil, 1, 2, 3, 4, 0, 0, command.Budget{Bytes: 1})},
		"entry limit of 0": {head,
			appendMap(nil, &mapContents{mapOptions: mapOptions{limits: limits{bytes: 1}}}, "m")},
		"unknown policy": {head,
			appendMap(nil, &mapContents{mapOptions: mapOptions{limits: limits{1, 1, 99}}}, "m")},
		"truncated origin": {head, from[:len(from)-1]},
		"version above the header's version": {head, table, appendEntryHeader(nil, "k",
			store.NewValue(store.Header{Version: 5}, nil, nil))},
		"negative deadline": {head, table, appendEntryHeader(nil, "k",
			store.NewValue(store.Header{Version: 4, Expiry: -1}, nil, nil))},
		"unknown encoding": {head, table, appendEntryHeader(nil, "k",
			store.NewValue(store.Header{Version: 4, Format: command.NewFormat(3)}, nil, nil))},
	} {
		b := NewBuilder()
		var err error
		for _, r := range records {
			if err = b.Record(r); err != nil {
				break
			}
		}
		if !errors.Is(err, snapshot.ErrCorrupt) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzBuilder(f *testing.F) {
	f.Add(appendMap(nil, &mapContents{
		mapType:    1,
		mapOptions: mapOptions{limits: noLimits},
	}, "m"), appendEntryHeader(nil, "k", store.NewValue(store.Header{Version: 4}, nil, nil)))
	f.Add(appendOrigin(nil, 1, &origin{
		firstPending: 1,
		maxNotAfter:  9,
		rows:         []row{{1, 9, command.Result{Code: 1}}},
	}, 0), []byte{recordMap})
	f.Fuzz(func(t *testing.T, a, b []byte) {
		build := NewBuilder()
		head := appendHeader(nil, 1, 2, 3, 4, math.MaxInt64, 0, command.Budget{Bytes: math.MaxInt64})
		if err := errors.Join(build.Record(head), build.Record(a),
			build.Record(b)); err != nil {
			return
		}
		m := newReplica(t)
		m.Adopt(build)
		m.do(m.Clock()+1, set("k", "v", command.TTL{}))
	})
}

func TestRetainedResults(t *testing.T) {
	m := newReplica(t)
	p := batchOf(5, 1, 1, 1, set("a", "1", command.TTL{}), set("b", "2", command.TTL{}))
	m.apply(1, nil, p)
	if got, ok := m.RetainedResults(5, 1, 2); !ok || got[1].Version != 2 || got[1].Code != command.Applied {
		t.Errorf("RetainedResults() = %v, %v; want a second result Applied at version 2, true", got, ok)
	}
	for _, c := range [][3]uint64{{5, 1, 3}, {5, 3, 1}, {6, 1, 1}} {
		if _, ok := m.RetainedResults(c[0], c[1], int(c[2])); ok {
			t.Errorf("RetainedResults(%v) returned results, want none", c)
		}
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

// BenchmarkTransfer writes a view and restores it.
func BenchmarkTransfer(b *testing.B) {
	const n = 1_000_000
	m := filledMachine(b, n, 0, 0)
	for b.Loop() {
		view, err := m.View()
		if err != nil {
			b.Fatal(err)
		}
		build := NewBuilder()
		d := snapshot.NewDecoder(build.Record)
		_, err = view.WriteTo(d)
		view.Close()
		if err := errors.Join(err, d.Close()); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/n, "ns/entry")
}

// builderOf returns a Builder with the state of m, which must not be used afterwards.
func builderOf(m *Machine) *Builder { return &Builder{state: m.state, worklist: m.worklist} }
