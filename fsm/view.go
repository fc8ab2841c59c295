package fsm

import (
	"errors"
	"io"
	"math"
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/snapshot"
)

// ErrViewOpen means that Machine.View was called while another view is open.
var ErrViewOpen = errors.New("another view of the state is open; close it first")

var (
	// ErrStateReplaced ends a view when the node receives or drops its state.
	ErrStateReplaced = errors.New("the state was replaced while the view was open")
	// ErrRetained ends a view of a map that retains too much.
	ErrRetained = errors.New("the entries that were overwritten or removed while the view was open exceed its limit")
)

// maxReadBytes is the size of the values that a view reads at a time. The last value may exceed
// it.
const maxReadBytes = 64 << 10

// View is the state at a point in time. It can be read while the machine applies further log
// entries. Opening a view copies no entries: the view notes the end of the sequence of each map.
// While the view is open, the machine retains the old value of every entry that changes or is
// removed, until the view has read the entry.
type View struct {
	machine *Machine
	index   uint64
	clock   int64
	level   uint8
	size    int64
	head    []byte   // nil: a view of a single map
	records [][]byte // of removals and origins
	maps    []*mapView

	// The machine's mutex guards the fields below.
	retained retention
	err      error // why the view was aborted
}

// mapView is the part of a view that covers one map. The caller of its methods holds the machine's
// mutex.
type mapView struct {
	mapRetention
	view   *View
	state  *mapState
	record []byte
}

// newView returns a view without maps. The caller holds the machine's mutex.
func (m *Machine) newView(maxRetained int64) *View {
	v := &View{machine: m, index: m.index, clock: m.clock.Load(), level: m.level}
	v.retained = retention{changed: make(map[*Entry]*Value), limit: maxRetained, full: func() { v.abort(ErrRetained) }}
	m.views = append(m.views, v)
	return v
}

// add adds a map to a view.
func (v *View) add(state *mapState, record []byte) {
	mv := &mapView{
		view:         v,
		state:        state,
		record:       record,
		mapRetention: mapRetention{all: &v.retained, last: state.sequence.last},
	}
	state.retentions = append(state.retentions, &mv.mapRetention)
	v.maps = append(v.maps, mv)
}

// View returns a view of the map. The view ends with ErrRetained when it retains more than
// maxRetained bytes. The caller must close the view.
func (t *Table) View(maxRetained int64) *View {
	t.machine.mu.Lock()
	defer t.machine.mu.Unlock()
	v := t.machine.newView(maxRetained)
	if s := t.state.Load(); s != nil && !t.hidden.Load() {
		v.add(s, nil)
	}
	return v
}

// Walk calls yield for each entry in the view of a map, until yield returns false.
func (v *View) Walk(yield func(*Entry, *Value) bool) error {
	var batch []viewEntry
	for _, t := range v.maps {
		for more := true; more; {
			var err error
			if batch, more, err = t.read(batch[:0]); err != nil {
				return err
			}
			for _, h := range batch {
				if !yield(h.entry, h.value) {
					return nil
				}
			}
			clear(batch)
		}
	}
	return nil
}

// Clock returns the applied clock at the time of the view, see [Machine.Clock].
func (v *View) Clock() int64 { return v.clock }

// View returns a view of the current state. The caller must close the view.
func (m *Machine) View() (*View, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.views.whole() != nil {
		return nil, ErrViewOpen
	}
	v := m.newView(math.MaxInt64)
	clock := v.clock
	v.head = appendHead(nil, m.index, clock, m.wall, m.version, m.limit, m.logChecksum.sum,
		command.Budget{Member: m.budgetOf, Bytes: m.target})
	v.records = append(v.records, m.removals.record())
	payload := snapshot.RecordSize(len(v.head)) + snapshot.RecordSize(removalRecord)
	for name, t := range m.existing {
		state := t.state.Load()
		if state == nil {
			continue
		}
		record := appendMap(nil, state, name)
		v.add(state, record)
		payload += snapshot.RecordSize(len(record)) + state.bytes +
			state.entries.Load()*snapshot.RecordSize(entryRecord)
	}
	for id, o := range m.origins {
		if !o.expired(clock) {
			r := appendOrigin(nil, id, o, clock)
			v.records = append(v.records, r)
			payload += snapshot.RecordSize(len(r))
		}
	}
	v.size = payload
	return v, nil
}

// Index returns the log index of the last log entry in the view.
func (v *View) Index() uint64 { return v.index }

// Size returns the exact number of bytes that WriteTo writes.
func (v *View) Size() int64 { return snapshot.Size(v.size) }

// RetainedBytes returns the size of the replaced and removed entries that the view keeps in
// memory. The size is computed like the cost of entries. The machine's account no longer includes
// these entries.
func (v *View) RetainedBytes() int64 {
	v.machine.mu.Lock()
	defer v.machine.mu.Unlock()
	return v.retained.bytes
}

// Abort makes WriteTo fail with err.
func (v *View) Abort(err error) {
	v.machine.mu.Lock()
	defer v.machine.mu.Unlock()
	v.abort(err)
}

func (v *View) abort(err error) {
	if v.err == nil {
		v.err = err
	}
	v.release()
}

// Close releases the retained entries. WriteTo must have returned.
func (v *View) Close() {
	v.machine.mu.Lock()
	defer v.machine.mu.Unlock()
	v.release()
}

func (v *View) release() {
	for _, t := range v.maps {
		t.close()
	}
	v.retained = retention{}
	v.machine.views = slices.DeleteFunc(v.machine.views, func(other *View) bool { return other == v })
}

// WriteTo writes the view as a snapshot stream. Call it once. WriteTo takes the machine's mutex
// for one segment of entries at a time.
func (v *View) WriteTo(to io.Writer) (int64, error) {
	counted := &countingWriter{to: to}
	w, err := snapshot.NewWriter(counted, v.level, v.size)
	if err == nil {
		err = w.Record(v.head)
	}
	for i := 0; i < len(v.maps) && err == nil; i++ {
		err = v.maps[i].write(w)
	}
	for i := 0; i < len(v.records) && err == nil; i++ {
		err = w.Record(v.records[i])
	}
	if err == nil {
		err = w.Close()
	}
	return counted.n, err
}

// countingWriter counts the written bytes.
type countingWriter struct {
	to io.Writer
	n  int64
}

// Write implements io.Writer.
func (c *countingWriter) Write(b []byte) (int, error) {
	n, err := c.to.Write(b)
	c.n += int64(n)
	return n, err
}

// viewEntry is an entry with its value at the time of the view.
type viewEntry struct {
	entry *Entry
	value *Value
}

func (t *mapView) write(w *snapshot.Writer) error {
	if err := w.Record(t.record); err != nil {
		return err
	}
	var batch []viewEntry
	var scratch []byte
	for more := true; more; {
		var err error
		if batch, more, err = t.read(batch[:0]); err != nil {
			return err
		}
		for _, h := range batch {
			scratch = appendEntryHead(scratch[:0], h.entry, h.value)
			if err := w.Record(scratch, h.value.Bytes()); err != nil {
				return err
			}
		}
		clear(batch) // a shorter batch would keep the rest in memory
	}
	return nil
}

// read returns the next entries with their values at the time of the view. It reads one segment at
// a time, and after the last segment the removed entries. It stops after maxReadBytes of values.
// The view does not retain entries that read has returned, and no account includes them. The limit
// keeps their size small during a slow transfer.
func (t *mapView) read(batch []viewEntry) (_ []viewEntry, more bool, _ error) {
	m := t.view.machine
	m.mu.Lock()
	defer m.mu.Unlock()
	if t.view.err != nil {
		return nil, false, t.view.err
	}
	bytes := 0
	take := func(e *Entry) (enough bool) {
		v := t.all.valueOf(e)
		batch = append(batch, viewEntry{e, v})
		bytes += int(v.size)
		return bytes >= maxReadBytes
	}
	if t.reached < t.last {
		var reached uint64
		m.scratch, reached, more = t.state.sequence.after(t.reached, m.scratch[:0])
		defer func() { clear(m.scratch) }()
		for _, e := range m.scratch {
			if e.number() > t.last {
				break
			}
			if t.reached = e.number(); take(e) {
				return batch, true, nil
			}
		}
		if t.reached = reached; more {
			return batch, true, nil
		}
		t.reached = t.last
	}
	for len(t.removed) > 0 {
		e := t.removed[0]
		t.removed[0], t.removed = nil, t.removed[1:]
		t.all.bytes -= removedCost(e)
		if take(e) {
			return batch, true, nil
		}
	}
	t.all.bytes -= t.clearedBytes
	t.close()
	return batch, false, nil
}

// close ends the view of a map. The map retains no old values after that.
func (t *mapView) close() {
	if t.state != nil {
		t.state.retentions = slices.DeleteFunc(t.state.retentions, func(r *mapRetention) bool {
			return r == &t.mapRetention
		})
	}
	t.state, t.removed = nil, nil
}
