package loader

import "slices"

// Suppose that a report takes 12 s. One caller would wait for it, but ten others arrive every second, and leave after a
// second. If any of them could load next, each load would be canceled, and the patient caller would starve.
//
// So one caller of a key has the turn: at first the one whose load starts first, and once that is canceled, the most
// patient of the others. That caller waits for no other load. Late callers still retry beside it, but the cancellation
// of a retry moves no turn, or the loads would pile up.
//
// A late caller that has waited for another node also passes the turn, because it has only half of its time for a load.
// Nested calls in the other caller's load then become late in time for it; see timing.neededBy.
//
// But their waits for the cluster still depend on the other caller's time. So if that is over twice as long, the late
// caller does not yield. It passes the turn only as its own fetch starts, and both load.
//
// All functions in this file require Group.mu.

// passTurn gives the turn to the most patient caller with the given signature, unless a useful load has it.
func (k *keyState) passTurn(signature any) {
	keepsTurn := func(fl *flight) bool {
		return fl.fetch.owner == k.turn && !fl.isFutile.Load() && !fl.fetch.isCanceled()
	}
	if k.turn != nil && slices.ContainsFunc(k.flights, keepsTurn) {
		return
	}
	k.turn = nil
	for _, w := range k.waiters {
		r := w.request
		isBetter := r.signature == signature && (k.turn == nil || r.isMorePatientThan(k.turn))
		if isBetter && w.canTakeTurn() {
			k.turn = r
		}
	}
	if k.turn != nil {
		k.turn.wake()
	}
}

// canTakeTurn reports whether w would load its key, or is loading it. A batch may have that key already, or be busy
// with a query for others.
func (w *waiter) canTakeTurn() bool {
	r := w.request
	isOwn := func(fl *flight) bool { return fl.fetch == r.lastFetch }
	isBusy := r.isLoading() && !slices.ContainsFunc(w.state.flights, isOwn)
	return !isBusy && !w.isDone.Load() && r.checkTime() == nil
}

// isMorePatientThan compares deadlines. Without any, the caller that has stayed for longer is likelier to stay.
func (r *request) isMorePatientThan(other *request) bool {
	if r.hasDeadline {
		return other.hasDeadline && r.deadline.After(other.deadline)
	}
	return other.hasDeadline || r.deadline.Before(other.deadline)
}

// yieldTurn reports whether w leaves its key to the caller that has the turn, because that will at once load or leave.
// A batch may do neither, if it first loads other keys. If w is late, it passes a turn that nobody has.
func (w *waiter) yieldTurn() bool {
	r, k := w.request, w.state
	hasMoreTime := func(other *waiter) bool { return other.request.hasMoreTimeThan(r.half()) }
	if w.mayPassTurn() && !slices.ContainsFunc(k.waiters, hasMoreTime) {
		k.passTurn(r.signature)
		if k.turn != nil {
			k.turn.loadFor(&r.timing)
		}
	}
	next := k.turn
	if next == nil || next == r || next.signature != r.signature || next.source.isMany() || next.isLoading() {
		return false
	}
	return !r.isLate || next.looksUpAtOnce() // or that lookup could take longer than r has left
}

// mayPassTurn reports whether w is late for a key whose turn nobody has.
func (w *waiter) mayPassTurn() bool {
	return w.request.isLate && w.state.turn == nil && w.request.looksUpAtOnce()
}

// looksUpAtOnce reports whether the lookups of r wait for no other node.
func (r *request) looksUpAtOnce() bool { return r.IsLocal() && !r.Guarantee().Bounded }
