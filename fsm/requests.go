package fsm

import "github.com/inelpandzic/imdgo/internal/encoding/command"

// origins holds the origins by their IDs.
type origins map[uint64]*origin

// prepare returns the origin of a batch, with room for its results. It deletes expired origins if that one is new.
func (all origins) prepare(batch *command.Batch, clock int64) *origin {
	o := all[batch.Origin]
	if o == nil {
		all.dropExpired(clock)
		o = new(origin)
		all[batch.Origin] = o
	}
	o.prepare(batch, clock)
	return o
}

func (all origins) dropExpired(clock int64) {
	for id, o := range all {
		if o.expired(clock) {
			delete(all, id)
		}
	}
}

// results implements [Machine.RetainedResults].
func (all origins) results(id, first uint64, count int, clock int64) ([]command.Result, bool) {
	o := all[id]
	if o == nil || len(o.rows) == 0 {
		return nil, false
	}
	results := make([]command.Result, count)
	for i := range results {
		r, ok := o.find(first+uint64(i), clock)
		if !ok {
			return nil, false
		}
		results[i] = r
	}
	return results, true
}

// origin holds the results of the requests from one origin. An origin is a node that submits writes; a node
// that restarts or rejoins becomes a new origin. The machine keeps the results so that it applies a resent
// request only once.
//
// An origin expires when the clock has passed the deadlines of all its requests, after which their
// duplicates are rejected as too late. Expired origins are deleted lazily, when a new origin appears, but
// are treated as absent immediately, including by the state hash.
type origin struct {
	firstPending uint64 // the first sequence number whose result the origin may still need
	maxNotAfter  int64  // the latest deadline of all requests
	rows         []row  // a ring indexed by sequence number; its length is a power of two
}

// row is the result of one request.
type row struct {
	sequence uint64 // sequence number of the request; 0 if the row is unused
	notAfter int64
	result   command.Result
}

func (o *origin) expired(clock int64) bool { return o.maxNotAfter < clock }

// prepare drops acknowledged results and grows the ring to fit the results of batch.
func (o *origin) prepare(batch *command.Batch, clock int64) {
	if o.expired(clock) {
		*o = origin{} // match the replicas that have already deleted the expired origin
	}
	o.firstPending = max(o.firstPending, batch.FirstPending)
	need := batch.First - batch.FirstPending + uint64(batch.Count)
	if uint64(len(o.rows)) >= need {
		return
	}
	size := uint64(64)
	for size < need {
		size *= 2
	}
	old := o.rows
	o.rows = make([]row, size)
	for _, r := range old {
		if r.sequence >= o.firstPending {
			*o.at(r.sequence) = r
		}
	}
}

func (o *origin) at(sequence uint64) *row { return &o.rows[sequence&uint64(len(o.rows)-1)] }

// find returns the result of an earlier request. A result whose deadline has passed is not part of the
// state, and a node restored from a snapshot would lack it, so find does not return it.
func (o *origin) find(sequence uint64, clock int64) (command.Result, bool) {
	if r := o.at(sequence); r.sequence == sequence && r.notAfter >= clock {
		return r.result, true
	}
	return command.Result{}, false
}

func (o *origin) store(sequence uint64, notAfter int64, result command.Result) {
	*o.at(sequence) = row{sequence, notAfter, result}
	o.maxNotAfter = max(o.maxNotAfter, notAfter)
}

// eachLiveRow calls f for every row that is part of the replicated state: the origin has not acknowledged
// its result, and its deadline has not passed.
func (o *origin) eachLiveRow(clock int64, f func(row)) {
	for _, r := range o.rows {
		if r.sequence >= o.firstPending && r.sequence != 0 && r.notAfter >= clock {
			f(r)
		}
	}
}

// restore restores an origin from the n rows of a snapshot record. It ignores rows whose sequence numbers
// precede firstPending, or follow it by command.MaxWindow or more.
func (o *origin) restore(firstPending uint64, maxNotAfter int64, n int, rowAt func(int) row) {
	o.firstPending = firstPending
	o.maxNotAfter = maxNotAfter
	size := uint64(64)
	for i := range n {
		for need := rowAt(i).sequence - firstPending + 1; size < need && size < command.MaxWindow; {
			size *= 2
		}
	}
	o.rows = make([]row, size)
	for i := range n {
		if r := rowAt(i); r.sequence >= firstPending && r.sequence-firstPending < size {
			*o.at(r.sequence) = r
		}
	}
}
