package fsm

import (
	"maps"
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// MarkRead records a read of e, an entry of this map, for the local eviction policy and for the next
// [Machine.ReadReport].
func (t *Table) MarkRead(e *store.Entry) {
	e.Hook().MarkRead()
	if reads := t.readReport.Load(); reads != nil {
		reads.Add(e)
	}
}

// ReportReads enables or disables the collection of reads for [Machine.ReadReport]. Reads are collected
// only for maps that may soon need to evict entries.
func (m *Machine) ReportReads(on bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	nearLimit := m.used > m.limit/2
	for _, t := range m.existingTables {
		s := t.current.Load()
		wanted := on && s != nil && s.policy != nil && (nearLimit || s.nearLimits())
		if active := t.readReport.Load() != nil; wanted && !active {
			t.readReport.Store(new(store.ReadReport))
		} else if active && !wanted {
			t.readReport.Load().Drain(func(*store.Entry) {})
			t.readReport.Store(nil)
		}
	}
}

// nearLimits reports whether the map uses more than half of one of its own limits. Such a map could fill
// up, and start evicting, before the next call of ReportReads.
func (s *mapState) nearLimits() bool {
	return s.entries.Len() > s.limits.entries/2 || s.cost > s.limits.bytes/2
}

func (m *Machine) listExistingTables() []*Table {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.existingTables))
}

// ReadReport returns an encoded report, of at most maxBytes bytes, of the entries read since the previous
// call. Reads that do not fit are dropped.
func (m *Machine) ReadReport(maxBytes int) []byte {
	tables := m.listExistingTables()
	var report []byte
	var entries []*store.Entry
	for _, t := range tables {
		reads := t.readReport.Load()
		if reads == nil {
			continue
		}
		entries = entries[:0]
		reads.Drain(func(e *store.Entry) { entries = append(entries, e) })
		left := maxBytes - len(report) - len(t.name) - 16
		entries = entries[:max(0, min(len(entries), left/9))]
		if len(entries) == 0 {
			continue
		}
		report = command.AppendReads(report, t.name, len(entries))
		for _, e := range entries {
			report = command.AppendRead(report, e.Hash(), uint8(e.Hook().Reads()))
		}
	}
	return report
}

// AddRemoteReads passes a report from another node's [Machine.ReadReport] to the eviction policies. It
// returns an error if the report is malformed.
func (m *Machine) AddRemoteReads(report []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return command.DecodeReadReport(report, func(name []byte, hash uint64, count uint8) {
		if t := m.tables[string(name)]; t != nil {
			if s := t.current.Load(); s != nil && s.policy != nil {
				s.remoteReads.Fit(int(s.entries.Len()))
				s.remoteReads.Add(hash, count)
			}
		}
	})
}
