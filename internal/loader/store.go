package loader

import (
	"context"
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// finish stores the loaded values of some turns, ends their claims, and releases their callers.
// Callers wait at most maxStoreWait for all of this.
//
// If a value is not stored, the claims end before the callers return. Otherwise the next call of
// such a caller could take the verdict of its former load.
func (t *trip) finish(turns []*turn) {
	turns = slices.DeleteFunc(turns, func(n *turn) bool { return n == nil })
	flights, keys := t.flights, keysOf(turns)
	seats := make([]*seat, len(keys))
	for i, w := range keys {
		seats[i] = w.seat
	}
	ctx, cancel := context.WithTimeout(flights.Closing, flights.timeout)
	defer cancel()
	defer flights.release(seats...)
	defer flights.releaseLate(seats, cancel)()
	kv.ForEach(turns, func(_ int, n *turn) error { t.store(ctx, n); return nil })
	if !slices.ContainsFunc(keys, func(w *wanted) bool { return w.verdict != lease.Found }) {
		flights.release(seats...)
	}
	givenUp := t.ctx.Err() != nil // then there are no verdicts, because another node may succeed
	kv.ForEach(turns, func(_ int, n *turn) error {
		var verdicts []lease.Verdict
		for i := 0; i < n.claimed && !givenUp; i++ {
			verdicts = append(verdicts, n.keys[i].verdict)
		}
		n.end(verdicts)
		return nil
	})
}

// store stores the loaded values of a turn with as few operations as their size allows. If that
// takes long, the claims end, because writes may be stuck while the leader still answers.
func (t *trip) store(ctx context.Context, n *turn) {
	limit := maxStoreWait
	if n.Part != nil {
		limit = maxAskWait
	}
	defer panics.AfterFunc(t.Store.Fail, limit, func() { n.end(make([]lease.Verdict, n.claimed)) }).Stop()
	var some []*wanted
	var pairs []byte
	for _, w := range n.keys {
		switch {
		case w.data == nil:
		case !t.refresh && (len(n.keys) == 1 || w.there.Found()):
			t.storeOne(ctx, n, w)
		default:
			if len(some) > 0 && len(pairs)+len(w.key)+len(w.data)+command.OpOverhead > n.Group.MaxOperation() {
				t.storeMany(ctx, n, some, pairs)
				some, pairs = nil, nil
			}
			some, pairs = append(some, w), command.AppendPair(pairs, w.key, w.data)
		}
	}
	if len(some) > 0 {
		t.storeMany(ctx, n, some, pairs)
	}
}

const whatStores = "storing a loaded value"

// storeOne stores a value, unless its key has changed since the load began.
func (t *trip) storeOne(ctx context.Context, n *turn, w *wanted) {
	r, err := n.Do(ctx, command.SetIfUnchanged, whatStores, len(w.key)+len(w.data),
		func(dst []byte, patience uint64) []byte {
			return command.AppendSetIfUnchanged(dst, patience, t.Target, w.key, w.there.Version, n.since, t.ttl, w.data)
		})
	t.stored(ctx, n, []*wanted{w}, r.Code == command.ConditionFailed && r.Version != 0, err)
}

// storeMany stores the values whose keys have not changed since the load began.
func (t *trip) storeMany(ctx context.Context, n *turn, some []*wanted, pairs []byte) {
	var old uint64
	if t.refresh { // the leader has confirmed that the old entries were there at that version
		old = n.since
	}
	r, err := n.Do(ctx, command.SetManyIfUnchanged, whatStores, len(pairs), func(dst []byte, patience uint64) []byte {
		dst = command.AppendSetManyIfUnchanged(dst, patience, t.Target, old, n.since, t.ttl, len(some))
		return append(dst, pairs...)
	})
	t.stored(ctx, n, some, r.Version != 0 && !t.refresh, err)
}

// stored takes the outcome of the operation that stores some values. overtaken means that a key may
// have been written during its load. The callers then get that value.
func (t *trip) stored(ctx context.Context, n *turn, some []*wanted, overtaken bool, err error) {
	if err != nil {
		t.failed(err)
		t.notStored(err, len(some))
		return
	}
	if overtaken {
		for i, newer := range present(ctx, n.Shard, encodedKeys(some)) {
			t.offer(some[i], newer)
		}
	}
	for _, w := range some {
		w.verdict = lease.Found
	}
}

// notStored counts loaded values that could not be stored.
func (l *loader) notStored(err error, count int) {
	if l.Store.Background.Closing.Err() != nil {
		return
	}
	total := l.Store.Unstored.Add(uint64(count))
	if l.Store.Reminders.Due("unstored") {
		l.Store.Log.Warn("GetOrLoad could not store a loaded value", "event", "load_store_failed", "map", l.Name,
			"error", err, "total", total)
	}
}
