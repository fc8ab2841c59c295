package fsm

import (
	"slices"

	"github.com/inelpandzic/imdgo/internal/store"
)

// retention holds the old values that an open view keeps in memory. The machine's mutex guards it.
type retention struct {
	changed    map[*store.Entry]*store.Value // values as of the view's opening; nil once the view is released
	bytes      int64                         // memory retained for changed, removed and cleared entries
	limit      int64                         // maximum for bytes
	onExceeded func()                        // called when bytes exceeds limit; aborts the view
}

func (r *retention) add(bytes int64) {
	r.bytes += bytes
	if r.bytes > r.limit {
		r.onExceeded()
	}
}

// retentions lists the retentions of a map's open views. Its methods iterate backward, because a retention
// that exceeds its limit removes itself from the list.
type retentions []*mapRetention

// retain saves the value of an entry that is about to change.
func (all retentions) retain(e *store.Entry) {
	for _, a := range slices.Backward(all) {
		a.retain(e)
	}
}

// retainRemoved saves an entry that is about to be removed.
func (all retentions) retainRemoved(e *store.Entry) {
	for _, a := range slices.Backward(all) {
		a.retainRemoved(e)
	}
}

// retainAll charges the views for all entries of a map that is about to be cleared.
func (all retentions) retainAll(cost int64) {
	for _, a := range slices.Backward(all) {
		a.clearedBytes = cost
		a.parent.add(cost)
	}
}

// mapRetention is the part of a retention that covers one map.
type mapRetention struct {
	parent       *retention
	lastNumber   uint64         // highest Entry.Number when the view was opened
	cursor       uint64         // the view has read the entries up to this Entry.Number
	removed      []*store.Entry // entries that were removed before the view read them
	clearedBytes int64          // the cost of all entries, if the map was cleared
}

// A retained value takes one element of retention.changed, which is 22 to 31 bytes. A removed entry also
// takes an element of mapRetention.removed, which is 9 to 10 bytes. Both were measured with 5,000 to 57,000
// elements.
const (
	changedOverhead = 28
	removedOverhead = 10
)

// changedCost returns the memory of a retained value.
func changedCost(v *store.Value) int64 { return changedOverhead + v.HeapBytes() }

// removedCost returns the memory of a removed entry without its value.
func removedCost(e *store.Entry) int64 { return removedOverhead + e.HeapBytes() }

// takeValue returns the value that e had when the view was opened, and stops retaining it.
func (r *retention) takeValue(e *store.Entry) *store.Value {
	value, changed := r.changed[e]
	if !changed {
		return e.Value()
	}
	delete(r.changed, e)
	r.bytes -= changedCost(value)
	return value
}

// retain saves the value of e. It returns false if the view has already read e, if e was added after the
// view was opened, or if saving it aborted the view.
func (r *mapRetention) retain(e *store.Entry) bool {
	if e.Number() > r.lastNumber || e.Number() <= r.cursor || e.Number() == 0 {
		return false
	}
	if _, kept := r.parent.changed[e]; !kept {
		v := e.Value()
		r.parent.changed[e] = v
		r.parent.add(changedCost(v))
	}
	return r.parent.changed != nil
}

func (r *mapRetention) retainRemoved(e *store.Entry) {
	retained := r.retain(e)
	if retained {
		r.removed = append(r.removed, e)
		r.parent.add(removedCost(e))
	}
}
