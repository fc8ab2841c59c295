package imdgo

import (
	"context"
	"errors"
	"math"
	"reflect"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// maxAskWait is how long GetOrLoad asks the nodes with the copies of a partition whether there is a
// value. After the crash of a leader, the next one answers within this time.
const maxAskWait = time.Second

// GetOrLoad returns the value under key from this node's memory. If there is no value, it calls
// load, stores the loaded value and returns it. If several callers miss the same key at the same
// time, load runs once for all of them, on one node of the cluster. With [RefreshAfter], GetOrLoad
// also replaces old values in the background.
//
// If load fails, its callers on that node get the error. Each other node that was waiting then runs
// load itself, and these loads run concurrently. If the loading node dies, another one loads the
// value after a second. If the leader changes, or does not answer within 100 ms, each node may run
// its own load.
//
// If a loaded value cannot be stored, GetOrLoad returns the value without an error. After the load,
// it waits at most 100 ms for the write. LoadStoreErrors in [Stats] counts the values that could not
// be stored.
//
// If the entry is written or removed while load runs, the loaded value may be out of date, and
// GetOrLoad does not store it. If the key is set during the load, all callers get that value. After
// a removal, callers that were already waiting may get the loaded value, and later callers begin
// another load. If this node does not reach the leader, it may not know of the removal, and later
// callers may get the old value.
//
// load runs in its own goroutine. The context of load has the values of the first caller's context.
// The context of load ends when no caller on its node waits any more. If load takes longer than the
// limit of [WithTimeout], the next caller begins another load. If load returns an error, GetOrLoad
// returns the same error and stores nothing. If load panics, every waiting caller on its node
// panics with an error that wraps the original one.
//
// If load calls GetOrLoad, it must pass on the context that it has received. That lets GetOrLoad
// detect a cycle on this node, and return ErrInvalid instead of a deadlock.
func (m *Map[K, V]) GetOrLoad(ctx context.Context, key K, load func(context.Context, K) (V, error),
	opts ...WriteOption) (V, error) {
	if v, found := m.Get(key); found && load != nil {
		if m.entries.refreshAfter != 0 {
			m.entries.refresh(ctx, source[K, V]{one: load}, opts, m.hit(key))
		}
		return v, nil
	}
	return m.entries.loadOne(ctx, ctx, key, load, opts)
}

// GetOrLoadMany returns the values under several keys. It calls load once, with the keys that are
// missing on this node, and stores the values that load returns for them. Keys that load leaves out
// are missing in the result. After an error, the result is nil. Maximum: 25,000 missing keys.
//
// If another caller is already loading some of the keys, on any node, GetOrLoadMany waits for these
// values. If that load fails, or its value is not stored, GetOrLoadMany calls load again for
// these keys. If no key is left to load, it does not call load.
// Everything else is as in [Map.GetOrLoad].
func (m *Map[K, V]) GetOrLoadMany(ctx context.Context, keys []K,
	load func(ctx context.Context, missing []K) (map[K]V, error), opts ...WriteOption) (map[K]V, error) {
	values := m.GetMany(keys...)
	if m.entries.refreshAfter != 0 && load != nil {
		hits := make([]hit[K], 0, len(values))
		for key := range values {
			hits = append(hits, m.hit(key))
		}
		m.entries.refresh(ctx, source[K, V]{many: load}, opts, hits...)
	}
	return m.entries.loadMany(ctx, ctx, keys, values, load, opts)
}

// GetOrLoad returns the value under key. If there is no value, it calls load, stores the loaded
// value and returns it. If several callers miss the same key at the same time, load runs once for
// all of them, on one node of the cluster.
//
// If no node answers for the partition, GetOrLoad calls load after a second at most, and returns
// the loaded value. If another node was already loading the value, GetOrLoad can wait four seconds
// before it calls load.
//
// If V cannot hold the value under key, the loaded value replaces the old one. Everything else is
// as in [Map.GetOrLoad].
func (m *PartitionedMap[K, V]) GetOrLoad(ctx context.Context, key K, load func(context.Context, K) (V, error),
	opts ...WriteOption) (V, error) {
	soon, cancel := m.entries.cache.soon(ctx)
	defer cancel()
	if s, found, err := m.entries.look(soon, key, readSettings{}); err == nil {
		if e, err := m.entries.take(s, &found); err == nil && load != nil {
			m.entries.refresh(ctx, source[K, V]{one: load}, opts, hit[K]{key, s, found})
			return e.Value, nil
		}
	}
	return m.entries.loadOne(ctx, soon, key, load, opts)
}

// GetOrLoadMany returns the values under several keys, and calls load once with the missing keys,
// see [Map.GetOrLoadMany]. It waits for other nodes as [PartitionedMap.GetOrLoad] does.
func (m *PartitionedMap[K, V]) GetOrLoadMany(ctx context.Context, keys []K,
	load func(ctx context.Context, missing []K) (map[K]V, error), opts ...WriteOption) (map[K]V, error) {
	soon, cancel := m.entries.cache.soon(ctx)
	defer cancel()
	values, hits, _ := m.getMany(soon, keys) // the keys without an answer count as missing
	if load != nil {
		m.entries.refresh(ctx, source[K, V]{many: load}, opts, hits...)
	}
	return m.entries.loadMany(ctx, soon, keys, values, load, opts)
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

// source is the load function of a call. One of its fields is set.
type source[K Key, V any] struct {
	one  func(context.Context, K) (V, error)
	many func(context.Context, []K) (map[K]V, error)
}

func (s source[K, V]) load(ctx context.Context, keys []K) (map[K]V, error) {
	if s.many != nil {
		return s.many(ctx, keys)
	}
	v, err := s.one(ctx, keys[0])
	return map[K]V{keys[0]: v}, err
}

// errNoValue is the result for a key that the load function of GetOrLoadMany has left out.
var errNoValue = errors.New("the source has no value")

func (e *entries[K, V]) loadOne(ctx, soon context.Context, key K, load func(context.Context, K) (V, error),
	opts []WriteOption) (V, error) {
	values := make(map[K]V, 1)
	err := e.load(ctx, soon, []K{key}, values, source[K, V]{one: load}, opts)
	return values[key], err
}

// loadMany adds the missing keys to values.
func (e *entries[K, V]) loadMany(ctx, soon context.Context, keys []K, values map[K]V,
	load func(context.Context, []K) (map[K]V, error), opts []WriteOption) (map[K]V, error) {
	var missing []K
	listed := make(map[K]bool)
	for _, key := range keys {
		if _, found := values[key]; !found && !listed[key] {
			missing, listed[key] = append(missing, key), true
		}
	}
	if len(missing) > 0 || load == nil {
		if err := e.load(ctx, soon, missing, values, source[K, V]{many: load}, opts); err != nil {
			return nil, err
		}
	}
	return values, nil
}

// loading is a call that misses some values.
type loading[K Key, V any] struct {
	*entries[K, V]
	source source[K, V]
	ttl    command.TTL
	// patience is how long the call waits for an answer about its claims in a replicated map. It
	// leaves most of the caller's time to the load.
	patience time.Duration
}

// wanted is a key whose value is missing, or old.
type wanted[K Key] struct {
	boarding
	typed K
	shard *shard
	// reached is false if the leader of the key's partition has not answered. Then this node loads
	// the value without a claim.
	reached bool
	there   group.Entry // an entry to replace, because it is old or V cannot hold its value

	data    []byte        // the loaded value; nil: there is nothing to store
	verdict lease.Verdict // for the nodes that wait
}

const whatLoads = "getting or loading"

// load gets the values of missing keys, and adds them to values. soon bounds the questions to other
// nodes before the load.
func (e *entries[K, V]) load(ctx, soon context.Context, keys []K, values map[K]V, from source[K, V],
	opts []WriteOption) error {
	if from.one == nil && from.many == nil {
		return wrap(whatLoads, e.name, invalid("a nil load"))
	}
	ttl, err := e.ttl(opts)
	if err = errors.Join(err, checkCount(len(keys))); err != nil {
		return wrap(whatLoads, e.name, err)
	}
	if err := e.cache.usable(ctx); err != nil && e.cache.node.Failure() == nil { // else load still runs
		return wrap(whatLoads, e.name, err)
	}
	ctx, cancel := e.cache.bound(ctx)
	defer cancel()
	until, _ := ctx.Deadline()
	l := &loading[K, V]{e, from, ttl, min(lease.Patience, time.Until(until)/4)}
	if keys, err = l.await(ctx, soon, keys, values, false); err != nil || len(keys) == 0 {
		return err
	}
	soon, cancel = e.cache.soon(ctx)
	defer cancel()
	_, err = l.await(ctx, soon, keys, values, true)
	return err
}

// await waits for the loads of some keys, and adds their values to values.
//
// GetOrLoad and GetOrLoadMany share values, but not errors. If the source lacks a key, the function
// of GetOrLoad returns an error, while that of GetOrLoadMany leaves the key out. So if a load of
// the other kind has ended without a value, await returns the key, and the caller loads it alone.
func (l *loading[K, V]) await(ctx, soon context.Context, keys []K, values map[K]V, alone bool) (left []K, err error) {
	all, err := l.want(soon, keys)
	defer l.cache.flights.leave(ctx, boardings(all)...)
	if err == nil {
		err = l.join(ctx, soon, all, alone)
	}
	if err != nil {
		return nil, wrap(whatLoads, l.name, err)
	}
	for _, w := range all {
		result, ok := l.cache.flights.wait(ctx, w.seat).(func() (V, error))
		if !ok {
			return nil, wrap(whatLoads, l.name, withContextErr(ctx, ErrTimeout))
		}
		switch v, err := result(); {
		case err != nil && w.seat.flight.many != (l.source.many != nil):
			left = append(left, w.typed)
		case err != errNoValue:
			if values[w.typed] = v; err != nil {
				return nil, err
			}
		}
	}
	return left, nil
}

func boardings[K Key](all []*wanted[K]) []*boarding {
	b := make([]*boarding, len(all))
	for i, w := range all {
		b[i] = &w.boarding
	}
	return b
}

// want finds the shards of some keys. If this node cannot use the partitions, load still runs, and
// its values are not stored. Only wrong arguments are an error.
func (l *loading[K, V]) want(ctx context.Context, keys []K) (all []*wanted[K], err error) {
	shards, err := l.places.open(ctx)
	if errors.Is(err, ErrInvalid) {
		return nil, err
	}
	var none *shard
	if err != nil {
		empty := command.Target{Type: l.target.Type | partitionedFlag, Name: l.name}
		none = newShard(l.cache, l.name, l.cache.node.Table(l.name), empty, unusable{err}, nil)
	}
	for _, key := range keys {
		w := &wanted[K]{typed: key, shard: none, reached: none == nil}
		if w.key, err = encodeKey(key); err != nil {
			return nil, err
		}
		if none == nil {
			i, err := l.places.locate(ctx, key, w.key, len(shards))
			if err != nil {
				return nil, err
			}
			w.shard = shards[i]
		}
		w.table, w.values = w.shard.table, reflect.TypeFor[V]()
		all = append(all, w)
	}
	return all, nil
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

// join gets the caller a seat for each key, and begins a load if necessary.
//
// Another node may have removed an entry before this call, although the removal has not arrived
// here. So a caller that joins a running load asks the leader whether the load is too old. If the
// leader does not answer, the caller joins it all the same.
func (l *loading[K, V]) join(ctx, soon context.Context, all []*wanted[K], alone bool) (err error) {
	defer forward.Catch(l.cache.fail, &err)
	flights := l.cache.flights
	for confirmed := all[0].shard.part != nil; len(all) > 0; confirmed = true { // see findChanges
		each(lotsOf(all), func(_ int, t *lot[K]) error { t.findChanges(soon); return nil })
		err := flights.board(ctx, boardings(all), l.source.many != nil, alone, func(fl *flight) func() {
			return l.newTrip(fl, all).run
		})
		if err != nil {
			return err
		}
		joined := slices.DeleteFunc(slices.Clone(all), func(w *wanted[K]) bool { return w.first })
		if all = nil; !confirmed && len(joined) > 0 {
			short, cancel := context.WithTimeout(ctx, maxStoreWait)
			_ = l.cache.node.Reads.Mark(short)
			cancel()
			all = slices.DeleteFunc(slices.Clone(joined), func(w *wanted[K]) bool {
				return w.table.Key(w.key).Changed <= w.seat.since && w.shard.resets() == w.resets
			})
			flights.leave(ctx, boardings(all)...)
		}
		l.usage.shared.Add(uint64(len(joined) - len(all)))
	}
	return nil
}

// findChanges finds out when the keys have last changed. For a partition, it asks the leader.
func (t *lot[K]) findChanges(ctx context.Context) {
	resets, keys := t.resets(), encodedKeys(t.waiting)
	if t.part != nil {
		if a, err := t.claims.Look(ctx, maxAskWait, keys); err == nil {
			for i, w := range t.waiting {
				w.resets, w.changed, w.now = resets, a.Changed[i], a.Now
			}
			return
		}
	}
	for _, w := range t.waiting {
		state := t.table.Key(w.key)
		if w.resets, w.changed, w.now = resets, state.Changed, state.Now; t.part != nil {
			_, w.seen = t.part.Seen()
			w.reached, w.now = false, max(w.now, 1) // 0 would mean that the partition has never had an entry
		}
	}
}
