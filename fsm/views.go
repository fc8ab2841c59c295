package fsm

import (
	"slices"
	"sync"

	"github.com/inelpandzic/imdgo/internal/store"
)

// Views keeps track of the open views: at most one of the whole state, and any number of single maps.
type Views struct {
	mu      *sync.Mutex // the machine's mutex
	state   *state
	open    []*View
	scratch []*store.Entry // reused by all reads of views
}

// wholeState returns the view of the whole state, or nil.
func (vs *Views) wholeState() *View {
	for _, v := range vs.open {
		if v.header != nil {
			return v
		}
	}
	return nil
}

// totalBytes returns the sum of [View.RetainedBytes] over all views.
func (vs *Views) totalBytes() (n int64) {
	for _, v := range vs.open {
		n += v.retained.bytes
	}
	return n
}

// abortAll aborts all views with err.
func (vs *Views) abortAll(err error) {
	for _, v := range slices.Clone(vs.open) {
		v.abort(err)
	}
}

// RetainedBytes returns [View.RetainedBytes] for the open view of the whole state, or 0 if there is
// none.
func (vs *Views) RetainedBytes() int64 {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if v := vs.wholeState(); v != nil {
		return v.retained.bytes
	}
	return 0
}

// Abort aborts all single-map views with err. If there are none, it aborts the view of the
// whole state instead, and reports whether there was one.
func (vs *Views) Abort(err error) (whole bool) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	whole = len(vs.open) > 0
	for _, v := range slices.Clone(vs.open) {
		if v.header == nil {
			v.abort(err)
			whole = false
		}
	}
	if whole {
		vs.abortAll(err)
	}
	return whole
}
