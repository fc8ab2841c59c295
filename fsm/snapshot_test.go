package fsm

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/snapshot"
)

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

func TestBuilderRejectsInvalidRecords(t *testing.T) {
	head := appendHeader(nil, 1, 2, 3, 4, 1<<20, 0, command.Budget{Bytes: 1})
	table := appendMap(nil, &mapContents{mapType: 1, limits: noLimits}, "m")
	entry := appendEntryHeader(nil, "k", store.NewValue(store.Header{Version: 4}, nil, nil))
	from := appendOrigin(nil, 1, &origin{
		firstPending: 1,
		maxNotAfter:  9,
		rows:         []row{{1, 9, command.Result{Code: 1}}},
	}, 0)
	dead := func(list ...tombstone) []byte { return (&tombstones{list: list}).record() }
	tooMany := make([]tombstone, maxTombstones+1)
	for i := range tooMany {
		tooMany[i] = tombstone{uint64(i), 4}
	}
	for name, records := range map[string][][]byte{
		"tombstones without a map": {head, dead(tombstone{1, 4})},
		"repeated tombstones":      {head, table, dead(tombstone{1, 4}), dead(tombstone{2, 4})},
		"truncated tombstone":      {head, table, dead(tombstone{1, 4})[:tombstonesRecordSize+8]},
		"unsorted tombstones":      {head, table, dead(tombstone{2, 4}, tombstone{1, 4})},
		"too many tombstones":      {head, table, dead(tooMany...)},
		"future tombstone":         {head, table, dead(tombstone{1, 5})},
		"future ClearTagged":       {head, table, (&tombstones{clearVersion: 5}).record()},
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
			appendMap(nil, &mapContents{limits: limits{bytes: 1}}, "m")},
		"unknown policy": {head,
			appendMap(nil, &mapContents{limits: limits{1, 1, 99}}, "m")},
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
			err = b.Record(r)
			if err != nil {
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
		mapType: 1,
		limits:  noLimits,
	}, "m"), appendEntryHeader(nil, "k", store.NewValue(store.Header{Version: 4}, nil, nil)))
	f.Add(appendOrigin(nil, 1, &origin{
		firstPending: 1,
		maxNotAfter:  9,
		rows:         []row{{1, 9, command.Result{Code: 1}}},
	}, 0), []byte{recordMap})
	c := Coverage{Through: 1, CheckIns: []CheckIn{{process("a", 1), 1}}, Gaps: []Gap{{End: 2, Version: 3}}}
	f.Add(c.record(), new(removals).record())
	ts := tombstones{list: []tombstone{{1, 3}, {command.HashTag("x"), 4}}, clearVersion: 2, clearCursor: 1}
	f.Add(appendMap(nil, &mapContents{mapType: sessions.Type, limits: noLimits}, sessions.Name),
		ts.record())
	f.Fuzz(func(t *testing.T, a, b []byte) {
		build := NewBuilder()
		head := appendHeader(nil, 1, 2, 3, 4, math.MaxInt64, 0, command.Budget{Bytes: math.MaxInt64})
		if err := errors.Join(build.Record(head), build.Record(a),
			build.Record(b)); err != nil {
			return
		}
		m := newReplica(t)
		m.Adopt(build)
		m.do(m.Clock()+1, set("k", "v", command.TTL{}), checkIn(process("a", 2), 1))
		m.doLazily(setTagged(sessions, "tagged", noTTL, "x"), deleteTagged("x"))
		m.sweep(2 * maxTombstones)
		if len(m.worklist.sweeping) > 0 {
			t.Error("the sweep does not end")
		}
	})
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
