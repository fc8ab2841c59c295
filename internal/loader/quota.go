package loader

import (
	"bytes"
	"errors"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/kv"
)

// Suppose that a GetOrLoadMany returns 10,000 rows that all point to one document of 900 KB. That takes a local cache
// no memory. Encoding each row, and decoding a copy for the caller, would take 18 GB, although the cache can keep only
// a few of them.
//
// So a load encodes only as much as its map can hold. The callers get the other values as the function has returned
// them, and those are not cached.

// maxWastedBytes limits what one load encodes of values that then turn out to be too large. Those are loaded again at
// every call, so they must not keep the small ones from being cached. Beyond the limit, each value therefore still gets
// an equal share of as many bytes again.
const maxWastedBytes = value.MaxBytes

var (
	errBatchTooLarge = errors.New("GetOrLoadMany has loaded more than the map can hold: pass fewer keys, or raise " +
		"the memory budget or MaxBytes")
	errManyOversized = errors.New("GetOrLoadMany has loaded many values that are too large, so it caches only the " +
		"small ones among the rest: pass fewer keys, or raise WithMaxValueSize")
)

// A quota limits how much of the values of one load is encoded.
type quota struct {
	isRaw    bool  // encoding takes no work, and its result aliases the value
	perValue int   // the size in bytes of the largest value
	room     int64 // the bytes that are left for all values
	wasted   int
	share    int // replaces perValue after maxWastedBytes
}

// newQuota returns the quota for a load of n values. A single value is encoded even if it is somewhat too large to
// be stored, so that the callers that wait for it can have copies.
func newQuota(m *kv.Map, n int) quota {
	q := quota{isRaw: m.Schema.Plan.Encoding() == value.Raw, perValue: value.MaxBytes, room: value.MaxBytes}
	if n > 1 {
		q.perValue = m.Engine.Config.MaxValue
		q.room = max(q.room, m.Capacity())
		q.share = min(q.perValue, maxWastedBytes/n)
	}
	return q
}

func (q *quota) isSpent() bool { return q.room <= 0 }

// limit returns the size in bytes at which the encoding of the next value must stop.
func (q *quota) limit() int {
	switch {
	case q.isSpent():
		return 0
	case q.wasted >= maxWastedBytes:
		return q.share
	}
	return q.perValue
}

// charge accounts for r, which was encoded within [quota.limit]. It gives r bytes of its own, or else an error.
func (q *quota) charge(r *result) {
	switch {
	case q.isSpent():
		r.dropBytes(errBatchTooLarge)
	case len(r.Bytes) > q.perValue:
		r.dropBytes(value.LimitError{Limit: q.perValue})
	case r.isOversized() && q.limit() < q.perValue:
		r.dropBytes(errManyOversized)
	case r.isOversized():
		q.wasted += q.perValue
	case q.isRaw:
		r.Bytes = bytes.Clone(r.Bytes) // the load function may retain the value
	}
	q.room -= int64(len(r.Bytes))
}

func (r *result) dropBytes(reason error) {
	r.Bytes = nil
	r.Err = reason
}

// isOversized reports whether a quota has kept the value of r from being encoded.
func (r *result) isOversized() bool {
	_, exceedsLimit := r.Err.(value.LimitError)
	return exceedsLimit || r.isOverQuota()
}

// isOverQuota reports whether the value of r was not encoded because of the other values of its load.
func (r *result) isOverQuota() bool { return r.Err == errBatchTooLarge || r.Err == errManyOversized }

// resultFor returns the result of fl as r may have it. An oversized value has no bytes to decode a copy from, so the
// callers share the original wherever they would share a hit. Each would otherwise run a query of its own.
func (fl *flight) resultFor(r *request) result {
	f := fl.fetch
	sharesOriginal := fl.result.isOversized() && f.MayShare(fl.result.own) && r.MayShare(fl.result.own)
	if r == f.owner || sharesOriginal {
		return fl.result
	}
	return fl.result.shared()
}
