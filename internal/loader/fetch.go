package loader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// maxTurnWait is how long a node waits for an answer about its claims if there is time to find the
// next leader: in a partition, and for a refresh.
const maxTurnWait = 4 * time.Second

// trip is the work of a flight. It claims the keys, loads those that it gets, stores their values,
// and waits for the nodes that load the others.
type trip struct {
	*loading
	*flight
	lots    []*lot
	refresh bool
	turns   []*turn // whose values are not being stored yet
	storing panics.Group
	err     atomic.Pointer[error] // the first failure; only a refresh reports it
}

// lot has keys of one shard, as many as one request for claims takes.
type lot struct {
	*kv.Shard
	waiting []*wanted // have no verdict yet
	size    int       // of their keys, in bytes
	claim   *lease.Load
	since   uint64 // a version of the state from before the next load
}

// turn has the keys of a lot that this node loads with one call.
type turn struct {
	*kv.Shard
	since   uint64
	keys    []*wanted
	claimed int                   // the number of keys that may have a claim; they come first
	end     func([]lease.Verdict) // ends the claims
}

func lotsOf(all []*wanted) (lots []*lot) {
	open := make(map[*kv.Shard]*lot)
	for _, w := range all {
		t := open[w.shard]
		if t == nil || len(t.waiting) == lease.MaxKeys || t.size >= lease.MaxBytes {
			t = &lot{Shard: w.shard, since: w.now}
			lots, open[w.shard] = append(lots, t), t
		}
		t.waiting, t.size, t.since = append(t.waiting, w), t.size+len(w.key), min(t.since, w.now)
	}
	return lots
}

func encodedKeys(all []*wanted) []string {
	keys := make([]string, len(all))
	for i, w := range all {
		keys[i] = w.key
	}
	return keys
}

// newTrip returns the work for the keys that have begun a flight.
func (l *loading) newTrip(fl *flight, all []*wanted) *trip {
	var own []*wanted
	for _, w := range all {
		if w.first {
			copied := *w // the caller may leave
			own = append(own, &copied)
		}
	}
	return &trip{loading: l, flight: fl, lots: lotsOf(own), refresh: own[0].refresh}
}

// run runs in the goroutine of the flight.
func (t *trip) run() {
	flights := t.flights
	defer context.AfterFunc(flights.Closing, t.cancel)()
	defer t.cancel()
	rest := t.failure(errs.Wrap("loading", t.Name, errs.ErrGoexit)) // the result of the keys that get no other one
	defer func() {
		if r := recover(); r != nil {
			rest = t.panicked(panics.New(r))
		}
		defer flights.release(flights.conclude(t.flight, rest)...)
		t.finish(t.turns)
		t.storing.Wait()
	}()
	for t.ctx.Err() == nil && t.waits() {
		t.turns = make([]*turn, len(t.lots))
		kv.ForEach(t.lots, func(i int, l *lot) error { t.turns[i] = t.claim(l); return nil })
		if t.ctx.Err() == nil && t.loadTurns() && t.waits() {
			loaded := t.turns
			t.turns = nil
			t.storing.Go(func() { t.finish(loaded) }) // the store may take long
		}
	}
	rest = t.failure(errs.Wrap("loading", t.Name, errs.ErrClosed)) // callers that have given up get no result
}

// waits reports whether some keys have no verdict yet.
func (t *trip) waits() bool {
	return slices.ContainsFunc(t.lots, func(l *lot) bool { return len(l.waiting) > 0 })
}

func (t *trip) failure(err error) func() (any, error) {
	return func() (any, error) { return nil, err }
}

func (t *trip) failed(err error) { t.err.CompareAndSwap(nil, &err) }

// claim returns the keys that this node loads, nil if there are none. Without an answer of the
// leader, the node loads all keys.
func (t *trip) claim(l *lot) *turn {
	patience := maxTurnWait
	if l.Part == nil && !t.refresh {
		patience = t.patience
	}
	if l.claim == nil {
		if l.claim = l.Claims.Load(patience, t.flights.timeout); l.Part == nil && !t.refresh {
			l.waiting = t.takePresent(l, l.waiting) // an earlier flight may have just stored the values
		}
	}
	asked := l.waiting
	if l.waiting = nil; len(asked) == 0 || !asked[0].reached {
		return t.newTurn(l, nil, asked)
	}
	var old []uint64
	for i := 0; t.refresh && i < len(asked); i++ {
		old = append(old, asked[i].there.Version)
	}
	// The request goes on if the callers give up. Otherwise nobody would end the claims.
	a, err := l.claim.Claim(t.flights.Closing, encodedKeys(asked), old)
	if err != nil && t.refresh { // a new value could not be stored either
		t.failed(err)
		return nil
	} else if err != nil {
		return t.newTurn(l, asked, nil) // only the answer may have got lost
	}
	l.since = a.Now
	var claimed, found, unclaimed []*wanted
	for i, w := range asked {
		switch v := a.Verdicts[i]; {
		case v == lease.Claimed:
			claimed = append(claimed, w)
		case t.refresh && v != lease.Free:
		case v == lease.Busy:
			l.waiting = append(l.waiting, w)
		case v == lease.Found:
			found = append(found, w)
		case v == lease.Absent && t.many:
			t.Usage.Shared.Add(1)
			t.flights.answer(w.seat, t.failure(errNoValue))
		default:
			unclaimed = append(unclaimed, w)
		}
	}
	if len(found) > 0 && l.Claims.CatchUp(t.ctx, patience, &a) {
		found = t.takePresent(l, found)
	}
	return t.newTurn(l, claimed, append(unclaimed, found...))
}

func (t *trip) newTurn(l *lot, claimed, unclaimed []*wanted) *turn {
	if len(claimed)+len(unclaimed) == 0 {
		return nil
	}
	n := &turn{l.Shard, l.since, append(claimed, unclaimed...), len(claimed), func([]lease.Verdict) {}}
	if len(claimed) > 0 {
		n.end = l.claim.Keep(t.ctx, encodedKeys(claimed), l.since)
	}
	return n
}

// takePresent gives the callers the values that exist by now. It returns the other keys.
func (t *trip) takePresent(l *lot, some []*wanted) (left []*wanted) {
	for i, there := range present(t.ctx, l.Shard, encodedKeys(some)) {
		if w := some[i]; t.offer(w, there) {
			t.Usage.Shared.Add(1)
			t.flights.release(w.seat)
		} else {
			w.there, left = there, append(left, w)
		}
	}
	return left
}

// offer makes an entry the result for a key, if V can hold its value.
func (t *trip) offer(w *wanted, e group.Entry) bool {
	if !e.Found() {
		return false
	}
	if _, err := t.Schema.Codec.DecodeAny(e.Bytes); err != nil {
		t.WarnUnreadable(err)
		return false
	}
	t.flights.loaded(w.seat, func() (any, error) { return t.Schema.Codec.DecodeAny(e.Bytes) })
	return true
}

// present returns the entries under some keys. If this node cannot read an entry soon, the entry
// counts as missing.
func present(ctx context.Context, s *kv.Shard, keys []string) []group.Entry {
	ctx, cancel := askContext(ctx, s.Store)
	defer cancel()
	return s.Peek(ctx, keys)
}

// loadTurns calls the load function for the keys of the turns. It returns false if there are none.
func (t *trip) loadTurns() bool {
	mine := keysOf(t.turns)
	if len(mine) == 0 {
		return false
	}
	keys := encodedKeys(mine)
	flights, began := t.flights, time.Now()
	values, err := panics.Call(func() (map[string]any, error) { return t.source.load(t.ctx, keys) })
	t.Usage.Loads.Add(began, err)
	if errors.Is(err, context.Canceled) && flights.Closing.Err() != nil { // no caller has canceled the load
		err = errs.Wrap("loading", t.Name, fmt.Errorf("%w: %w", errs.ErrClosed, err))
	}
	for _, w := range mine {
		switch v, found := values[w.key]; {
		case err != nil:
			t.failed(err)
			flights.loaded(w.seat, func() (any, error) { return v, err })
		case !found:
			w.verdict = lease.Absent
			flights.loaded(w.seat, t.failure(errNoValue))
		default:
			t.keep(w, v)
		}
	}
	return true
}

func keysOf(turns []*turn) (all []*wanted) {
	for _, n := range turns {
		if n != nil {
			all = append(all, n.keys...)
		}
	}
	return all
}

// keep makes a loaded value the result for a key. Each caller decodes the encoded value. So every
// caller has a value of its own, and of the type that later callers get.
func (t *trip) keep(w *wanted, v any) {
	data, err := panics.Call(func() ([]byte, error) {
		data, err := t.Schema.Codec.EncodeAny(v)
		return data, t.CheckValue(kv.Value{Bytes: data, Err: err})
	})
	if t.Schema.Codec.Encoding() == value.Raw {
		data = append([]byte{}, data...) // the load function may have kept v
	}
	t.flights.loaded(w.seat, func() (any, error) {
		if own, err := t.Schema.Codec.DecodeAny(data); err == nil {
			return own, nil
		}
		return v, nil // it cannot be stored
	})
	if err != nil {
		t.failed(err)
		t.notStored(err, 1)
	} else if w.data = data; w.there.Found() && !t.refresh {
		w.data, _ = value.Replace(w.there.Bytes, data, t.Store.Node.Began())
	}
}

// panicked returns the result for the keys that have none after a panic. A panic of imdgo stops the
// node.
func (t *trip) panicked(p *panics.Error) func() (any, error) {
	if !p.InCallback {
		t.Store.Fail(p)
		return t.failure(errs.Wrap("loading", t.Name, t.Store.Node.Failure()))
	}
	t.Usage.Failed.Add(1)
	if t.failed(p); !t.refresh && !t.flights.isAwaited(t.flight) {
		t.Store.Log.Error("a load function has panicked after its callers had given up", "event", "load_panicked",
			"map", t.Name, "panic", p)
	}
	return func() (any, error) { panic(p) }
}
