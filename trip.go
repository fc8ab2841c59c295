package imdgo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/claims"
	"github.com/inelpandzic/imdgo/internal/command"
	"github.com/inelpandzic/imdgo/internal/group"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/value"
)

// maxTurnWait is how long a node waits for an answer about its claims if there is time to find the
// next leader: in a partition, and for a refresh.
const maxTurnWait = 4 * time.Second

// trip is the work of a flight. It claims the keys, loads those that it gets, stores their values,
// and waits for the nodes that load the others.
type trip[K Key, V any] struct {
	*loading[K, V]
	*flight
	lots    []*lot[K]
	refresh bool
	err     error // why a refresh has failed
}

// lot has keys of one shard, as many as one request for claims takes.
type lot[K Key] struct {
	*shard
	waiting []*wanted[K] // have no verdict yet
	size    int          // of their keys, in bytes

	claim   *claims.Load
	since   uint64       // the version of the state before the load
	mine    []*wanted[K] // are to be loaded next; those with a claim come first
	claimed int
	err     error                  // why the leader has not answered
	end     func([]claims.Verdict) // ends the claims; nil: there are none
}

func lotsOf[K Key](all []*wanted[K]) (lots []*lot[K]) {
	open := make(map[*shard]*lot[K])
	for _, w := range all {
		t := open[w.shard]
		if t == nil || len(t.waiting) == claims.MaxKeys || t.size >= claims.MaxBytes {
			t = &lot[K]{shard: w.shard, since: w.now}
			lots, open[w.shard] = append(lots, t), t
		}
		t.waiting, t.size, t.since = append(t.waiting, w), t.size+len(w.key), min(t.since, w.now)
	}
	return lots
}

func encodedKeys[K Key](all []*wanted[K]) []string {
	keys := make([]string, len(all))
	for i, w := range all {
		keys[i] = w.key
	}
	return keys
}

// newTrip returns the work for the keys that have begun a flight.
func (l *loading[K, V]) newTrip(fl *flight, all []*wanted[K]) *trip[K, V] {
	var own []*wanted[K]
	for _, w := range all {
		if w.first {
			copied := *w // the caller may leave
			own = append(own, &copied)
		}
	}
	return &trip[K, V]{loading: l, flight: fl, lots: lotsOf(own), refresh: own[0].refresh}
}

// run runs in the goroutine of the flight.
func (t *trip[K, V]) run() {
	flights := t.cache.flights
	defer context.AfterFunc(flights.closing, t.cancel)()
	defer t.cancel()
	rest := t.failure(wrap("loading", t.name, errExit)) // unless this function returns
	defer func() {
		if r := recover(); r != nil {
			rest = t.panicked(panics.New(r))
		}
		flights.conclude(t.flight, rest)
		t.finish(func(context.Context) bool { return false })
	}()
	isOpen := func(l *lot[K]) bool { return len(l.waiting) > 0 }
	for t.ctx.Err() == nil && slices.ContainsFunc(t.lots, isOpen) {
		each(t.lots, func(_ int, l *lot[K]) error { t.claim(l); return nil })
		flights.release(t.flight)
		if t.ctx.Err() == nil {
			t.loadMine()
		}
	}
	rest = t.failure(wrap("loading", t.name, ErrClosed)) // or no caller waits any more
}

// errExit is the error of a function of the user that has not returned.
var errExit = invalid("the function has ended its goroutine, for example with t.FailNow")

func (t *trip[K, V]) failure(err error) func() (V, error) {
	return func() (none V, _ error) { return none, err }
}

// claim finds out which keys this node loads. Without an answer of the leader, it loads all.
func (t *trip[K, V]) claim(l *lot[K]) {
	l.mine, l.claimed = nil, 0
	if l.claim == nil {
		patience := maxTurnWait
		if l.part == nil && !t.refresh {
			patience, l.waiting = t.patience, t.takePresent(l, l.waiting) // of the previous flight
		}
		l.claim = l.claims.Load(patience, t.cache.flights.timeout)
	}
	asked := l.waiting
	if l.waiting = nil; len(asked) == 0 || !asked[0].reached {
		l.mine = asked
		return
	}
	var old []uint64
	for i := 0; t.refresh && i < len(asked); i++ {
		old = append(old, asked[i].there.Version)
	}
	a, err := l.claim.Claim(t.ctx, encodedKeys(asked), old)
	if err != nil {
		if l.err = err; !t.refresh { // else the value could not be stored either
			l.mine = asked
		}
		return
	}
	var found, unclaimed []*wanted[K]
	for i, w := range asked {
		switch v := a.Verdicts[i]; {
		case v == claims.Claimed:
			l.mine = append(l.mine, w)
		case t.refresh && v != claims.Free:
		case v == claims.Busy:
			l.waiting = append(l.waiting, w)
		case v == claims.Found:
			found = append(found, w)
		case v == claims.Absent && t.many:
			t.usage.shared.Add(1)
			t.cache.flights.loaded(w.seat, t.failure(errNoValue))
		default:
			unclaimed = append(unclaimed, w)
		}
	}
	if l.since, l.claimed = a.Now, len(l.mine); l.claimed > 0 {
		l.end = l.claim.Keep(t.ctx, encodedKeys(l.mine), &a)
	}
	if len(found) > 0 && l.claims.CatchUp(t.ctx, &a) {
		found = t.takePresent(l, found)
	}
	l.mine = slices.Concat(l.mine, unclaimed, found)
}

// takePresent gives the callers the values that exist by now. It returns the other keys.
func (t *trip[K, V]) takePresent(l *lot[K], some []*wanted[K]) (left []*wanted[K]) {
	for i, there := range l.present(t.ctx, encodedKeys(some)) {
		if w := some[i]; t.offer(w, there) {
			t.usage.shared.Add(1)
		} else {
			w.there, left = there, append(left, w)
		}
	}
	return left
}

// offer makes an entry the result for a key, if V can hold its value.
func (t *trip[K, V]) offer(w *wanted[K], e group.Entry) bool {
	if !e.Found() {
		return false
	}
	if _, err := t.codec.Decode(e.Bytes); err != nil {
		t.warnUnreadable(err)
		return false
	}
	t.cache.flights.loaded(w.seat, func() (V, error) { return t.codec.Decode(e.Bytes) })
	return true
}

// present returns the entries under some keys. If this node cannot read an entry soon, the entry
// counts as missing.
func (s *shard) present(ctx context.Context, keys []string) []group.Entry {
	ctx, cancel := s.cache.soon(ctx)
	defer cancel()
	if s.part != nil {
		found, _ := s.part.ReadMany(ctx, lookup(s.target, readSettings{}), keys)
		return found
	}
	found := make([]group.Entry, len(keys))
	for i, key := range keys {
		found[i], _ = s.look(ctx, key, readSettings{})
	}
	return found
}

// loadMine calls the load function for the keys that this node loads, and stores the values.
func (t *trip[K, V]) loadMine() {
	var mine []*wanted[K]
	var keys []K
	for _, l := range t.lots {
		for _, w := range l.mine {
			mine, keys = append(mine, w), append(keys, w.typed)
		}
	}
	if len(keys) == 0 {
		return
	}
	flights, began := t.cache.flights, time.Now()
	values, err := users(func() (map[K]V, error) { return t.source.load(t.ctx, keys) })
	t.usage.loads.add(began, err)
	if errors.Is(err, context.Canceled) && flights.closing.Err() != nil { // no caller has canceled the load
		err = wrap("loading", t.name, fmt.Errorf("%w: %w", ErrClosed, err))
	}
	for _, w := range mine {
		v, found := values[w.typed]
		if w.verdict, w.data = claims.Free, nil; err != nil {
			t.err = err
			flights.loaded(w.seat, func() (V, error) { return v, err })
		} else if !found {
			w.verdict = claims.Absent
			flights.loaded(w.seat, t.failure(errNoValue))
		} else {
			t.keep(w, v)
		}
	}
	t.finish(func(ctx context.Context) bool {
		t.err = cmp.Or(t.err, errors.Join(each(t.lots, func(_ int, l *lot[K]) error { return t.store(ctx, l) })...))
		return !slices.ContainsFunc(mine, func(w *wanted[K]) bool { return w.verdict != claims.Found })
	})
}

// keep makes a loaded value the result for a key. Each caller decodes the encoded value. So every
// caller has a value of its own, and of the type that later callers get.
func (t *trip[K, V]) keep(w *wanted[K], v V) {
	data, err := users(func() ([]byte, error) { _, data, err := t.encode(w.typed, v); return data, err })
	if t.codec.Encoding() == value.Raw {
		data = append([]byte{}, data...) // the load function may have kept v
	}
	t.cache.flights.loaded(w.seat, func() (V, error) {
		if own, err := t.codec.Decode(data); err == nil {
			return own, nil
		}
		return v, nil // it cannot be stored
	})
	if err != nil {
		t.err = err
		t.notStored(err, 1)
	} else if w.data = data; w.there.Found() && !t.refresh {
		w.data, _ = value.Replace(w.there.Bytes, data, t.cache.node.Began())
	}
}

// finish calls store, ends the claims, and releases the callers. store reports whether all values
// are in the cache. If not, the claims end first, so that a caller's next call does not find them.
// Callers wait at most maxStoreWait for all of this.
func (t *trip[K, V]) finish(store func(context.Context) bool) {
	flights := t.cache.flights
	ctx, cancel := context.WithTimeout(flights.closing, flights.timeout)
	defer cancel()
	defer flights.release(t.flight)
	defer flights.releaseLate(t.flight, cancel)()
	if store(ctx) {
		flights.release(t.flight)
	}
	each(t.lots, func(_ int, l *lot[K]) error { l.endClaims(t.ctx.Err() == nil); return nil })
}

// endClaims ends the claims. If the callers have given up, the verdicts do not count, because
// another node may succeed.
func (l *lot[K]) endClaims(count bool) {
	var verdicts []claims.Verdict
	for i := 0; count && i < l.claimed; i++ {
		verdicts = append(verdicts, l.mine[i].verdict)
	}
	if end := l.end; end != nil {
		l.end = nil
		end(verdicts)
	}
}

// store stores the loaded values of a lot with as few operations as their size allows.
func (t *trip[K, V]) store(ctx context.Context, l *lot[K]) (err error) {
	var some []*wanted[K]
	var pairs []byte
	for _, w := range l.mine {
		switch {
		case w.data == nil:
		case !t.refresh && (len(l.mine) == 1 || w.there.Found()):
			err = cmp.Or(err, t.stored(ctx, l, []*wanted[K]{w}, t.storeOne(ctx, l, w)))
		default:
			if len(some) > 0 && len(pairs)+len(w.key)+len(w.data)+command.OpOverhead > l.group.MaxOperation() {
				err = cmp.Or(err, t.stored(ctx, l, some, t.storeMany(ctx, l, len(some), pairs)))
				some, pairs = nil, nil
			}
			some, pairs = append(some, w), command.AppendPair(pairs, w.key, w.data)
		}
	}
	if len(some) > 0 {
		err = cmp.Or(err, t.stored(ctx, l, some, t.storeMany(ctx, l, len(some), pairs)))
	}
	return err
}

// errOvertaken means that a key was written during its load, so that the callers get that value.
var errOvertaken = errors.New("another value was written during the load")

const whatStores = "storing a loaded value"

// storeOne stores a value, unless its key has changed since the load began.
func (t *trip[K, V]) storeOne(ctx context.Context, l *lot[K], w *wanted[K]) error {
	r, err := l.do(ctx, command.SetIfUnchanged, whatStores, len(w.key)+len(w.data),
		func(dst []byte, patience uint64) []byte {
			return command.AppendSetIfUnchanged(dst, patience, t.target, w.key, w.there.Version, l.since, t.ttl, w.data)
		})
	if r.Code == command.ConditionFailed && r.Version != 0 {
		return errOvertaken
	}
	return err
}

// storeMany stores the values whose keys have not changed since the load began.
func (t *trip[K, V]) storeMany(ctx context.Context, l *lot[K], count int, pairs []byte) error {
	var old uint64
	if t.refresh { // the leader has confirmed that the old entries were there at that version
		old = l.since
	}
	r, err := l.do(ctx, command.SetManyIfUnchanged, whatStores, len(pairs), func(dst []byte, patience uint64) []byte {
		return append(command.AppendSetManyIfUnchanged(dst, patience, t.target, old, l.since, t.ttl, count), pairs...)
	})
	if r.Version != 0 && !t.refresh {
		return errOvertaken
	}
	return err
}

// stored takes the outcome of the operation that stores some values.
func (t *trip[K, V]) stored(ctx context.Context, l *lot[K], some []*wanted[K], err error) error {
	if err == errOvertaken {
		for i, newer := range l.present(ctx, encodedKeys(some)) {
			t.offer(some[i], newer)
		}
	} else if err != nil {
		t.notStored(err, len(some))
		return err
	}
	for _, w := range some {
		w.verdict = claims.Found
	}
	return nil
}

// panicked returns the result for the keys that have none after a panic. A panic of imdgo stops the
// node.
func (t *trip[K, V]) panicked(err *panics.Error) func() (V, error) {
	p, ok := err.Value.(panicked)
	if !ok {
		t.cache.fail(err)
		return t.failure(wrap("loading", t.name, t.cache.node.Failure()))
	}
	t.usage.failed.Add(1)
	if t.err = p; !t.refresh && !t.cache.flights.isAwaited(t.flight) {
		t.cache.log.Error("a load function has panicked after its callers had given up", "event", "load_panicked",
			"map", t.name, "panic", p)
	}
	return func() (V, error) { panic(p) }
}

// users calls a function of the user. Its panic belongs to the callers that wait for the function.
func users[T any](f func() (T, error)) (result T, err error) {
	defer func() {
		if r := recover(); r != nil {
			panic(panicked{r, debug.Stack()})
		}
	}()
	return f()
}

// panicked carries a panic of a user's function to the waiting callers.
type panicked struct {
	value any
	stack []byte
}

// Error implements error.
func (p panicked) Error() string { return fmt.Sprintf("%v\n\nin the function:\n%s", p.value, p.stack) }

// Unwrap returns the value of the panic if it is an error.
func (p panicked) Unwrap() error {
	err, _ := p.value.(error)
	return err
}
