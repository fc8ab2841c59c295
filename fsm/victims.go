package fsm

import (
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// victims holds the cache entries that the leader allows the current log entry to evict.
type victims struct {
	runs []victimRun
	next int // index of the first run that may have victims left

	evictions atomic.Uint64 // in all log entries
}

// victimRun is a list of consecutive victims that belong to the same map.
type victimRun struct {
	owner *mapState
	list  command.VictimList
	next  int // 1-based index in victims.runs of the same map's next run; 0 if none
}

// runRange locates the first and last [victimRun] of one map in victims.runs, as 1-based indexes; 0 means
// none. A log entry may contain runs of every map, so a linear search would be too slow.
type runRange struct{ first, last int }

// read decodes the victims that a log entry lists. The decoded lists point into the log entry's buffer.
func (v *victims) read(maps map[string]*mapState, encoded *command.Victims) error {
	v.runs = v.runs[:0]
	v.next = 0
	return encoded.Runs(func(name []byte, list command.VictimList) {
		s := maps[string(name)]
		if s == nil {
			return
		}
		v.runs = append(v.runs, victimRun{owner: s, list: list})
		n := len(v.runs)
		if s.victimRuns.first == 0 {
			s.victimRuns = runRange{n, n}
		} else {
			v.runs[s.victimRuns.last-1].next = n
			s.victimRuns.last = n
		}
	})
}

// evictNext evicts the next victim of a map, or of any map if s is nil. It returns false if there
// is none.
func (v *victims) evictNext(s *mapState, overwritten []*store.Entry) bool {
	if s == nil {
		for ; v.next < len(v.runs); v.next++ {
			evicted := v.evictFrom(&v.runs[v.next], overwritten)
			if evicted {
				return true
			}
		}
		return false
	}
	for s.victimRuns.first != 0 {
		r := &v.runs[s.victimRuns.first-1]
		evicted := v.evictFrom(r, overwritten)
		if evicted {
			s.table.removalCounts.evictedByMapLimits.Add(1)
			return true
		}
		s.victimRuns.first = r.next
	}
	return false
}

// evictFrom evicts the next victim of a run. It returns false if there is none.
func (v *victims) evictFrom(r *victimRun, overwritten []*store.Entry) bool {
	for {
		key, version, ok := r.list.Next()
		if !ok {
			return false
		}
		evicted := r.owner.evict(key, version, overwritten)
		if evicted {
			v.evictions.Add(1)
			r.owner.table.removalCounts.evicted.Add(1)
			return true
		}
	}
}

// discard discards the unused victims.
func (v *victims) discard() {
	for i := range v.runs {
		v.runs[i].owner.victimRuns = runRange{}
	}
	clear(v.runs) // the runs point into the log entry
	v.runs = v.runs[:0]
}
