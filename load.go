package imdgo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"runtime/debug"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/command"
	"github.com/inelpandzic/imdgo/internal/group"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/value"
)

// GetOrLoad returns the value under key from this node's memory. If there is no value, it calls
// load, stores the loaded value and returns it. If several callers on this node miss the same key
// at the same time, load runs once for all of them. Each node may run its own load.
//
// If a loaded value cannot be stored, GetOrLoad returns the value without an error. After the load,
// it waits at most 100 ms for the write. FailedStores in [Stats] counts the values that could not
// be stored.
//
// If the entry is written or removed while load runs, the loaded value may be out of date, and
// GetOrLoad does not store it. If the key is set during the load, all callers get that value. After
// a removal, callers that were already waiting get the loaded value, and later callers begin
// another load. If this node does not reach the leader, it may not know of the removal, and later
// callers may get the old value.
//
// load runs in its own goroutine. In load, ctx.Value returns the same as for the first caller. The
// context of load ends when no caller waits any more. If load takes longer than the limit of
// [WithTimeout], the next caller begins another load. If load returns an error, GetOrLoad returns
// the same error and stores nothing. If load panics, every waiting caller panics with an error that
// wraps the original one.
//
// If load calls GetOrLoad, it must pass on the context that it has received. That lets GetOrLoad
// detect a cycle, and return ErrInvalid instead of a deadlock.
func (m *Map[K, V]) GetOrLoad(ctx context.Context, key K, load func(context.Context, K) (V, error),
	opts ...WriteOption) (V, error) {
	if v, found := m.Get(key); found && load != nil {
		return v, nil
	}
	return m.entries.getOrLoad(ctx, ctx, key, load, opts)
}

// GetOrLoad returns the value under key. If there is no value, it calls load, stores the loaded
// value and returns it. If several callers miss the same key at the same time, load runs once for
// all of them, on one node of the cluster. If that node dies, or the leader of the partition
// changes, load may run once more. If load fails, each waiting node runs load itself, and returns
// its own result. These loads run concurrently.
//
// If no node answers for the partition, GetOrLoad calls load after a second at most, and returns
// the loaded value. If another node was already loading the value, GetOrLoad can wait four seconds
// before it calls load.
//
// If V cannot hold the value under key, the loaded value replaces the old one. Everything else is
// as in [Map.GetOrLoad].
func (m *Partitioned[K, V]) GetOrLoad(ctx context.Context, key K, load func(context.Context, K) (V, error),
	opts ...WriteOption) (V, error) {
	soon, cancel := m.entries.cache.soon(ctx)
	defer cancel()
	if v, err := m.Get(soon, key); err == nil && load != nil {
		return v, nil
	}
	return m.entries.getOrLoad(ctx, soon, key, load, opts)
}

// soon bounds how long GetOrLoad asks other nodes, so that there is time left for the load. If this
// node is cut off, it hardly waits.
func (c *Cache) soon(ctx context.Context) (context.Context, context.CancelFunc) {
	limit := maxAskWait
	if !c.node.Partitions().InContact() {
		limit = maxStoreWait
	}
	if until, ok := ctx.Deadline(); ok {
		left := time.Until(until)
		limit = min(limit, max(left/4, min(left/2, maxStoreWait)))
	}
	return context.WithTimeout(ctx, limit)
}

// getOrLoad loads a value that is missing. It asks other nodes until soon ends.
func (e *entries[K, V]) getOrLoad(ctx, soon context.Context, key K, load func(context.Context, K) (V, error),
	opts []WriteOption) (V, error) {
	const what = "getting or loading"
	var none V
	if load == nil {
		return none, wrap(what, e.name, invalid("a nil load"))
	}
	ttl, err := e.ttl(opts)
	if err != nil {
		return none, wrap(what, e.name, err)
	}
	k, err := encodeKey(key)
	if err != nil {
		return none, wrap(what, e.name, err)
	}
	if err := e.cache.usable(ctx); err != nil && e.cache.node.Failure() == nil { // else load still runs
		return none, wrap(what, e.name, err)
	}
	ctx, cancel := e.cache.bound(ctx)
	defer cancel()
	l := &loading[K, V]{entries: e, key: key, k: k, load: load, ttl: ttl}
	if err := l.findShard(soon); err != nil {
		return none, wrap(what, e.name, err)
	}
	fl, err := l.join(ctx, soon)
	if err != nil {
		return none, wrap(what, e.name, err)
	}
	defer e.cache.flights.leave(ctx, fl)
	result, ok := e.cache.flights.wait(ctx, fl).(func() (V, error))
	if !ok {
		return none, wrap(what, e.name, withContextErr(ctx, ErrTimeout))
	}
	return result()
}

// loading is a missing value that a caller waits for.
type loading[K Key, V any] struct {
	*entries[K, V]
	key   K
	k     string // the encoded key
	load  func(context.Context, K) (V, error)
	ttl   command.TTL
	shard *shard
	// reached is set if the leader of the partition has answered. It knows whether another node
	// loads the value.
	reached bool
}

// join makes the caller wait for a load, and begins one if necessary.
//
// Another node may have removed the entry before this call, although the removal has not arrived
// here. So a caller that joins a running load asks the leader whether the load is too old. If the
// leader does not answer, the caller joins it all the same.
func (l *loading[K, V]) join(ctx, soon context.Context) (fl *flight, err error) {
	defer forward.Catch(l.cache.fail, &err)
	flights := l.cache.flights
	for confirmed := false; ; confirmed = true {
		key := flightKey{table: l.shard.table, values: reflect.TypeFor[V](), key: l.k, resets: l.shard.resets()}
		changed, now := l.lastChange(soon)
		if l.shard.part != nil && !l.reached {
			_, key.seen = l.shard.part.Seen()
		}
		fl, first, err := flights.board(ctx, key, changed, now, l.run)
		if err != nil || first {
			return fl, err
		}
		if !confirmed && l.shard.part == nil { // the leader of a partition has answered already
			short, cancel := context.WithTimeout(ctx, maxStoreWait)
			_ = l.cache.node.Reads.Mark(short)
			cancel()
			changed, _ = l.shard.table.LastChange(l.k)
		}
		if confirmed || changed <= fl.since && l.shard.resets() == key.resets {
			l.usage.shared.Add(1)
			return fl, nil
		}
		flights.leave(ctx, fl)
	}
}

// findShard finds the shard of the key. If this node cannot use the partitions, load still runs,
// and its value is not stored. Only wrong options are an error.
func (l *loading[K, V]) findShard(ctx context.Context) (err error) {
	if l.shard, err = l.find(ctx, l.key, l.k); errors.Is(err, ErrInvalid) {
		return err
	}
	if err != nil {
		empty := command.Target{Type: l.target.Type | partitionedFlag, Name: l.name}
		l.shard = newShard(l.cache, l.name, l.cache.node.Table(l.name), empty, unusable{err}, nil)
	}
	return nil
}

// unusable stands for partitions that this node cannot use.
type unusable struct{ err error }

func (u unusable) Do(context.Context, int, forward.Encode) (forward.Outcome, error) {
	return forward.Outcome{}, u.err
}
func (u unusable) Page(context.Context, group.Lookup, group.Selection) (group.Page, error) {
	return group.Page{}, u.err
}
func (unusable) MaxOperation() int { return math.MaxInt }
func (unusable) Cluster() uint64   { return 0 }

// lastChange returns the version of the key's last change, and that of the state.
func (l *loading[K, V]) lastChange(ctx context.Context) (changed, now uint64) {
	if l.shard.part == nil {
		return l.shard.table.LastChange(l.k)
	}
	state, err := l.shard.part.AskLeader(ctx, l.question(partition.LoadLook))
	if l.reached = err == nil; l.reached {
		return state.Changed, state.Now
	}
	changed, now = l.shard.table.LastChange(l.k)
	return changed, max(now, 1) // 0 would mean that the partition has never had an entry
}

func (l *loading[K, V]) question(step partition.LoadStep) partition.Load {
	return partition.Load{Type: l.target.Type, Map: l.name, Key: l.k, Step: step}
}

// run calls the load function and stores its value. It runs in the goroutine of a flight.
func (l *loading[K, V]) run(fl *flight) {
	flights := l.cache.flights
	t, failed := turn{since: fl.since}, true
	defer context.AfterFunc(flights.closing, fl.cancel)()
	defer fl.cancel()
	result := func() (none V, err error) { // unless load returns
		return none, wrap("loading", l.name, invalid("the load function has ended its goroutine, for example "+
			"with t.FailNow"))
	}
	defer func() {
		if r := recover(); r != nil {
			result = l.panicked(fl, panics.New(r))
		}
		failed = failed && fl.ctx.Err() == nil // else the callers have given up, and another node may succeed
		flights.loaded(fl, result)
		if t.end != nil { // before release: the next load of this node must not lose its claim
			t.end(failed)
		}
		flights.release(fl)
	}()
	l.awaitTurn(fl, &t)
	if t.there.Found() {
		_, err := l.codec.Decode(t.there.Bytes)
		if err == nil {
			result = func() (V, error) { return l.codec.Decode(t.there.Bytes) }
			return
		}
		l.warnUnreadable(err)
	}
	if fl.ctx.Err() != nil { // the cache closes, or no caller waits any more
		result = func() (none V, err error) { return none, wrap("loading", l.name, ErrClosed) }
		return
	}
	began := time.Now()
	v, err := users(func() (V, error) { return l.load(fl.ctx, l.key) })
	l.usage.loads.add(began, err)
	if errors.Is(err, context.Canceled) && flights.closing.Err() != nil { // no caller has canceled the load
		err = wrap("loading", l.name, fmt.Errorf("%w: %w", ErrClosed, err))
	}
	if err != nil {
		result = func() (V, error) { return v, err }
		return
	}
	result, err = l.store(fl, v, &t)
	failed = err != nil
}

// turn says that this node may load a value.
type turn struct {
	there group.Entry       // that V may not be able to hold
	since uint64            // the version of the state before the load
	end   func(failed bool) // lets the next node load the value; nil: no node waits
}

// awaitTurn waits while another node loads the value. Without an answer of the leader, it does not
// wait.
func (l *loading[K, V]) awaitTurn(fl *flight, t *turn) {
	if l.shard.part == nil {
		t.there = l.present(fl.ctx) // stored by the previous flight
		return
	}
	q := l.question(partition.LoadClaim)
	for began := time.Now(); l.reached; {
		q.Waited = time.Since(began)
		ctx, cancel := context.WithTimeout(fl.ctx, maxTurnWait)
		state, err := l.shard.part.AskLeader(ctx, q)
		cancel()
		if err != nil {
			return
		}
		t.since = state.Now
		switch {
		case state.Found:
			t.there = l.present(fl.ctx)
			return
		case state.Claimed:
			t.end = l.shard.part.KeepClaim(q)
			return
		case state.Failed:
			return
		}
	}
}

// present returns the entry under the key, if there is an entry by now, and this node can read it.
func (l *loading[K, V]) present(ctx context.Context) group.Entry {
	ctx, cancel := l.cache.soon(ctx)
	defer cancel()
	there, _ := l.shard.look(ctx, l.k, readSettings{})
	return there
}

// store stores a loaded value, and returns the result for the callers. Each caller decodes the
// encoded value. So every caller has a value of its own, and of the type that later callers get.
// The error says why the value could not be stored.
func (l *loading[K, V]) store(fl *flight, v V, t *turn) (result func() (V, error), err error) {
	data, err := users(func() ([]byte, error) { _, data, err := l.encode(l.key, v); return data, err })
	if l.codec.Encoding() == value.Raw {
		data = bytes.Clone(data) // the load function may have kept v
	}
	loaded := func() (V, error) {
		if own, err := l.codec.Decode(data); err == nil {
			return own, nil
		}
		return v, nil // it cannot be stored
	}
	l.cache.flights.loaded(fl, loaded)
	var newer group.Entry
	if err == nil {
		newer, err = l.storeEncoded(fl, data, t)
	}
	if err != nil {
		l.notStored(err)
	}
	if newer.Found() {
		return func() (V, error) { return l.codec.Decode(newer.Bytes) }, nil
	}
	return loaded, err
}

// storeEncoded stores the encoded value, unless the key has changed since the load began. If
// another value was written in the meantime, storeEncoded returns that value.
func (l *loading[K, V]) storeEncoded(fl *flight, data []byte, t *turn) (newer group.Entry, err error) {
	if t.there.Found() {
		var ok bool
		if data, ok = value.Replace(t.there.Bytes, data, l.cache.node.Began()); !ok {
			return newer, nil
		}
	}
	flights := l.cache.flights
	ctx, cancel := context.WithTimeout(flights.closing, flights.timeout)
	defer cancel()
	defer flights.releaseLate(fl, cancel)()
	r, err := l.shard.do(ctx, command.SetIfUnchanged, "storing a loaded value", len(l.k)+len(data),
		func(dst []byte, patience uint64) []byte {
			return command.AppendSetIfUnchanged(dst, patience, l.target, l.k, t.there.Version, t.since, l.ttl, data)
		})
	if r.Code == command.ConditionFailed && r.Version != 0 {
		newer = l.present(ctx)
		if _, unreadable := l.codec.Decode(newer.Bytes); unreadable != nil {
			newer = group.Entry{}
		}
	}
	return newer, err
}

// panicked returns the result of a load that has ended with a panic. A panic of imdgo stops the
// node, and callers get the loaded value if there is one.
func (l *loading[K, V]) panicked(fl *flight, err *panics.Error) func() (V, error) {
	if p, ok := err.Value.(panicked); ok {
		l.usage.failed.Add(1)
		if !l.cache.flights.isAwaited(fl) {
			l.cache.log.Error("a load function has panicked after its callers had given up", "event", "load_panicked",
				"map", l.name, "panic", p)
		}
		return func() (V, error) { panic(p) }
	}
	l.cache.fail(err)
	if loaded, ok := l.cache.flights.resultOf(fl).(func() (V, error)); ok {
		return loaded
	}
	return func() (none V, _ error) { return none, wrap("loading", l.name, l.cache.node.Failure()) }
}

// users calls a function of the user. Its panic belongs to the callers that wait for the load.
func users[T any](f func() (T, error)) (result T, err error) {
	defer func() {
		if r := recover(); r != nil {
			panic(panicked{r, debug.Stack()})
		}
	}()
	return f()
}

// panicked carries a panic of a load function to the waiting callers.
type panicked struct {
	value any
	stack []byte
}

// Error implements error.
func (p panicked) Error() string { return fmt.Sprintf("%v\n\nin load:\n%s", p.value, p.stack) }

// Unwrap returns the value of the panic if it is an error.
func (p panicked) Unwrap() error {
	err, _ := p.value.(error)
	return err
}
