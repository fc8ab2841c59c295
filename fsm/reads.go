package fsm

import (
	"sync"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// Reads carries reads from the followers to the leader, whose eviction policies would otherwise know only its own.
type Reads struct {
	mu    *sync.Mutex // the machine's mutex
	state *state
}

// Collect enables or disables the collection of reads for [Reads.Report]. Reads are collected only for maps that may
// soon need to evict entries.
func (r *Reads) Collect(on bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	nearLimit := r.state.used > r.state.limit/2
	for _, s := range r.state.maps {
		t := s.table
		wanted := on && s.policy != nil && (nearLimit || s.nearLimits())
		if active := t.readReport.Load() != nil; wanted && !active {
			t.readReport.Store(new(store.ReadReport))
		} else if active && !wanted {
			t.readReport.Load().Drain(func(*store.Entry) {})
			t.readReport.Store(nil)
		}
	}
}

// tables returns the tables of all existing maps.
func (r *Reads) tables() (all []*Table) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.state.maps {
		all = append(all, s.table)
	}
	return all
}

// Report returns an encoded report, of at most maxBytes bytes, of the entries read since the previous
// call. Reads that do not fit are dropped.
func (r *Reads) Report(maxBytes int) []byte {
	var report []byte
	var entries []*store.Entry
	for _, t := range r.tables() {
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

// AddRemote passes a report from another node's [Reads.Report] to the eviction policies. It
// returns an error if the report is malformed.
func (r *Reads) AddRemote(report []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return command.DecodeReadReport(report, func(name []byte, hash uint64, count uint8) {
		if s := r.state.maps[string(name)]; s != nil && s.policy != nil {
			s.remoteReads.Fit(int(s.entries.Len()))
			s.remoteReads.Add(hash, count)
		}
	})
}
