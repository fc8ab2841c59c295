package kv

import (
	"maps"
	"slices"
	"sync"
	"weak"

	"github.com/inelpandzic/imdgo/fsm"
)

// Suppose that a program opens a map for each job, and drops it afterwards. The counters of those maps must go with
// them, or they would fill the memory. But a handle is never closed, and may still read a dropped map, or create it
// again. So the record of a dropped map is held weakly, and lasts as long as the program keeps a handle.

// A record is what this process keeps for the handles of one map.
type record struct {
	counters Counters
	shared   Shared

	// recordSet.mu guards these fields.
	table *fsm.Table // in the metadata group; nil until the map is opened
	drops uint32     // that table's, when the map was last opened
}

// isDropped reports whether the map has been dropped, and neither opened nor created since.
func (r *record) isDropped() bool {
	if r.table == nil {
		return false
	}
	_, exists := r.table.Kind()
	return !exists && r.table.Drops() != r.drops
}

// A recordSet holds the records of the maps that this process has opened. The zero value is an empty set.
type recordSet struct {
	tally tally

	mu      sync.Mutex // guards the fields below
	inUse   map[string]*record
	dropped map[string]weak.Pointer[record]
}

// get returns the record of a map, and creates it if necessary.
func (s *recordSet) get(name string) *record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.getLocked(name)
}

// open is like get, but also makes a dropped map count as in use. table is the map's in the metadata group.
func (s *recordSet) open(table *fsm.Table) *record {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.getLocked(table.Name())
	r.table = table
	r.drops = table.Drops()
	return r
}

func (s *recordSet) getLocked(name string) *record {
	if s.inUse == nil {
		s.inUse = make(map[string]*record)
		s.dropped = make(map[string]weak.Pointer[record])
	}
	r := s.findLocked(name)
	if r == nil {
		r = &record{counters: Counters{Name: name, item: tallyItem{tally: &s.tally}}}
	}
	delete(s.dropped, name)
	s.inUse[name] = r
	return r
}

// find returns the record of a map, or nil.
func (s *recordSet) find(name string) *record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.findLocked(name)
}

func (s *recordSet) findLocked(name string) *record {
	if r := s.inUse[name]; r != nil {
		return r
	}
	return s.dropped[name].Value()
}

// isInUse reports whether this process has opened a map, and the last sweep has not found it dropped.
func (s *recordSet) isInUse(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inUse[name] != nil
}

// numInUse returns the number of maps for which isInUse is true.
func (s *recordSet) numInUse() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.inUse)
}

// sweep lets go of the records of dropped maps, and returns all that are left.
func (s *recordSet) sweep() []*record {
	s.tally.totals() // so that its list retains no record
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, dropped := range s.dropped {
		if r := dropped.Value(); r != nil {
			s.inUse[name] = r // the next loop judges it again
		}
	}
	clear(s.dropped)
	all := slices.Collect(maps.Values(s.inUse))
	for name, r := range s.inUse {
		if r.isDropped() {
			s.dropped[name] = weak.Make(r)
			delete(s.inUse, name)
		}
	}
	return all
}
