// Package loader implements GetOrLoad and refresh-ahead. It coalesces concurrent loads of a key on
// this node, and uses leases to coalesce them across the cluster.
package loader

import (
	"context"
	"errors"
	"math"
	"reflect"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Loader loads the missing values of one map.
type Loader[K value.Key, V any] struct {
	*kv.Map[K, V]
	flights *Group
}

// New returns the loader of a map. All maps of a node share the group.
func New[K value.Key, V any](m *kv.Map[K, V], group *Group) Loader[K, V] {
	return Loader[K, V]{m, group}
}

// maxAskWait is how long GetOrLoad asks the nodes with the copies of a partition whether there is a
// value. After the crash of a leader, the next one answers within this time.
const maxAskWait = time.Second

// Get is GetOrLoad of a replicated map.
func (l *Loader[K, V]) Get(ctx context.Context, m *kv.Replicated[K, V], key K, load func(context.Context, K) (V, error),
	opts kv.WriteOptions) (V, error) {
	if v, found := m.Get(key); found && load != nil {
		if m.Map.RefreshAfter != 0 {
			l.refresh(ctx, source[K, V]{one: load}, opts, m.Hit(key))
		}
		return v, nil
	}
	return l.loadOne(ctx, ctx, key, load, opts)
}

// GetMany is GetOrLoadMany of a replicated map.
func (l *Loader[K, V]) GetMany(ctx context.Context, m *kv.Replicated[K, V], keys []K,
	load func(ctx context.Context, missing []K) (map[K]V, error), opts kv.WriteOptions) (map[K]V, error) {
	values := m.GetMany(keys...)
	if m.Map.RefreshAfter != 0 && load != nil {
		hits := make([]kv.Hit[K], 0, len(values))
		for key := range values {
			hits = append(hits, m.Hit(key))
		}
		l.refresh(ctx, source[K, V]{many: load}, opts, hits...)
	}
	return l.loadMany(ctx, ctx, keys, values, load, opts)
}

// GetPartitioned is GetOrLoad of a partitioned map.
func (l *Loader[K, V]) GetPartitioned(ctx context.Context, m *kv.Partitioned[K, V],
	key K, load func(context.Context, K) (V, error),
	opts kv.WriteOptions) (V, error) {
	soon, cancel := askContext(ctx, l.Store)
	defer cancel()
	if s, found, err := m.Map.Lookup(soon, key, kv.ReadOptions{}); err == nil {
		if e, err := m.Map.DecodeEntry(s, &found); err == nil && load != nil {
			l.refresh(ctx, source[K, V]{one: load}, opts, kv.NewHit(key, s, found))
			return e.Value, nil
		}
	}
	return l.loadOne(ctx, soon, key, load, opts)
}

// GetManyPartitioned is GetOrLoadMany of a partitioned map.
func (l *Loader[K, V]) GetManyPartitioned(ctx context.Context, m *kv.Partitioned[K, V], keys []K,
	load func(ctx context.Context, missing []K) (map[K]V, error), opts kv.WriteOptions) (map[K]V, error) {
	soon, cancel := askContext(ctx, l.Store)
	defer cancel()
	values, hits, _ := m.GetHits(soon, keys) // the keys without an answer count as missing
	if load != nil {
		l.refresh(ctx, source[K, V]{many: load}, opts, hits...)
	}
	return l.loadMany(ctx, soon, keys, values, load, opts)
}

// askContext bounds how long GetOrLoad asks other nodes, so that there is time left for the load. If this
// node is cut off, it hardly waits.
func askContext(ctx context.Context, c *kv.Store) (context.Context, context.CancelFunc) {
	limit := maxAskWait
	if !c.Node.Partitions().InContact() {
		limit = maxStoreWait
	}
	if until, ok := ctx.Deadline(); ok {
		left := time.Until(until)
		limit = min(limit, max(left/4, min(left/2, maxStoreWait)))
	}
	return context.WithTimeout(ctx, limit)
}

// source is the load function of a call. One of its fields is set.
type source[K value.Key, V any] struct {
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

func (e *Loader[K, V]) loadOne(ctx, soon context.Context, key K, load func(context.Context, K) (V, error),
	opts kv.WriteOptions) (V, error) {
	values := make(map[K]V, 1)
	err := e.load(ctx, soon, []K{key}, values, source[K, V]{one: load}, opts)
	return values[key], err
}

// loadMany adds the missing keys to values.
func (e *Loader[K, V]) loadMany(ctx, soon context.Context, keys []K, values map[K]V,
	load func(context.Context, []K) (map[K]V, error), opts kv.WriteOptions) (map[K]V, error) {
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
type loading[K value.Key, V any] struct {
	*Loader[K, V]
	source source[K, V]
	ttl    command.TTL
	// patience is how long the call waits for an answer about its claims in a replicated map. It
	// leaves most of the caller's time to the load.
	patience time.Duration
}

// wanted is a key whose value is missing, or old.
type wanted[K value.Key] struct {
	boarding
	typed K
	shard *kv.Shard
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
func (e *Loader[K, V]) load(ctx, soon context.Context, keys []K, values map[K]V, from source[K, V],
	opts kv.WriteOptions) error {
	if from.one == nil && from.many == nil {
		return errs.Wrap(whatLoads, e.Name, errs.Invalidf("a nil load"))
	}
	ttl, err := e.WriteTTL(opts)
	if err = errors.Join(err, kv.CheckCount(len(keys))); err != nil {
		return errs.Wrap(whatLoads, e.Name, err)
	}
	if err := e.Store.Usable(ctx); err != nil && e.Store.Node.Failure() == nil { // else load still runs
		return errs.Wrap(whatLoads, e.Name, err)
	}
	ctx, cancel := e.Store.Bound(ctx)
	defer cancel()
	until, _ := ctx.Deadline()
	l := &loading[K, V]{e, from, ttl, min(lease.Patience, time.Until(until)/4)}
	if keys, err = l.await(ctx, soon, keys, values, false); err != nil || len(keys) == 0 {
		return err
	}
	soon, cancel = askContext(ctx, e.Store)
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
	defer l.flights.leave(ctx, boardings(all)...)
	if err == nil {
		err = l.join(ctx, soon, all, alone)
	}
	if err != nil {
		return nil, errs.Wrap(whatLoads, l.Name, err)
	}
	for _, w := range all {
		result, ok := l.flights.wait(ctx, w.seat).(func() (V, error))
		if !ok {
			return nil, errs.Wrap(whatLoads, l.Name, errs.WithContext(ctx, errs.ErrTimeout))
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

func boardings[K value.Key](all []*wanted[K]) []*boarding {
	b := make([]*boarding, len(all))
	for i, w := range all {
		b[i] = &w.boarding
	}
	return b
}

// want finds the shards of some keys. If this node cannot use the partitions, load still runs, and
// its values are not stored. Only wrong arguments are an error.
func (l *loading[K, V]) want(ctx context.Context, keys []K) (all []*wanted[K], err error) {
	shards, err := l.Router.Open(ctx)
	if errors.Is(err, errs.ErrInvalid) {
		return nil, err
	}
	var none *kv.Shard
	if err != nil {
		empty := command.Target{Type: l.Target.Type | kv.PartitionedFlag, Name: l.Name}
		none = kv.NewShard(l.Store, l.Name, l.Store.Node.Table(l.Name), empty, unusable{err}, nil)
	}
	for _, key := range keys {
		w := &wanted[K]{typed: key, shard: none, reached: none == nil}
		if w.key, err = kv.EncodeKey(key); err != nil {
			return nil, err
		}
		if none == nil {
			i, err := l.Router.Locate(ctx, key, w.key, len(shards))
			if err != nil {
				return nil, err
			}
			w.shard = shards[i]
		}
		w.table, w.values = w.shard.Table, reflect.TypeFor[V]()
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

func (unusable) Cluster() uint64 { return 0 }

// join gets the caller a seat for each key, and begins a load if necessary.
//
// Another node may have removed an entry before this call, although the removal has not arrived
// here. So a caller that joins a running load asks the leader whether the load is too old. If the
// leader does not answer, the caller joins it all the same.
func (l *loading[K, V]) join(ctx, soon context.Context, all []*wanted[K], alone bool) (err error) {
	defer errs.Catch(l.Store.Fail, &err)
	flights := l.flights
	for confirmed := all[0].shard.Part != nil; len(all) > 0; confirmed = true { // see findChanges
		kv.ForEach(lotsOf(all), func(_ int, t *lot[K]) error { t.findChanges(soon); return nil })
		err := flights.board(ctx, boardings(all), l.source.many != nil, alone, func(fl *flight) func() {
			return l.newTrip(fl, all).run
		})
		if err != nil {
			return err
		}
		joined := slices.DeleteFunc(slices.Clone(all), func(w *wanted[K]) bool { return w.first })
		if all = nil; !confirmed && len(joined) > 0 {
			short, cancel := context.WithTimeout(ctx, maxStoreWait)
			_ = l.Store.Node.Reads.Mark(short)
			cancel()
			all = slices.DeleteFunc(slices.Clone(joined), func(w *wanted[K]) bool {
				return w.table.Key(w.key).Changed <= w.seat.since && w.shard.Resets() == w.resets
			})
			flights.leave(ctx, boardings(all)...)
		}
		l.Usage.Shared.Add(uint64(len(joined) - len(all)))
	}
	return nil
}

// findChanges finds out when the keys have last changed. For a partition, it asks the leader.
func (t *lot[K]) findChanges(ctx context.Context) {
	resets, keys := t.Resets(), encodedKeys(t.waiting)
	if t.Part != nil {
		if a, err := t.Claims.Look(ctx, maxAskWait, keys); err == nil {
			for i, w := range t.waiting {
				w.resets, w.changed, w.now = resets, a.Changed[i], a.Now
			}
			return
		}
	}
	for _, w := range t.waiting {
		state := t.Table.Key(w.key)
		if w.resets, w.changed, w.now = resets, state.Changed, state.Now; t.Part != nil {
			_, w.seen = t.Part.Seen()
			w.reached, w.now = false, max(w.now, 1) // 0 would mean that the partition has never had an entry
		}
	}
}
