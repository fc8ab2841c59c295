// Package loader implements GetOrLoad and refresh-ahead. It coalesces concurrent loads of a key on
// this node, and uses leases to coalesce them across the cluster.
package loader

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// loader loads the missing values of one map.
type loader struct {
	*kv.Map
	flights *Group
}

// maxAskWait is how long GetOrLoad asks the nodes with the copies of a partition whether there is a
// value. After the crash of a leader, the next one answers within this time.
const maxAskWait = time.Second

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

// source is the load function of a call.
type source interface {
	// load returns the values of encoded keys.
	load(ctx context.Context, keys []string) (map[string]any, error)
	isMany() bool // it is the function of GetOrLoadMany
	isNil() bool
}

// errNoValue is the result for a key that the load function of GetOrLoadMany has left out.
var errNoValue = errors.New("the source has no value")

// distinct returns keys without duplicates.
func distinct(keys []kv.Key) []kv.Key {
	seen := make(map[kv.Key]bool, len(keys))
	return slices.DeleteFunc(slices.Clone(keys), func(key kv.Key) bool {
		isDuplicate := seen[key]
		seen[key] = true
		return isDuplicate
	})
}

// loading is a call that misses some values.
type loading struct {
	*loader
	source source
	ttl    command.TTL
	// patience is how long the call waits for an answer about its claims in a replicated map. It
	// leaves most of the caller's time to the load.
	patience time.Duration
}

// wanted is a key whose value is missing, or old.
type wanted struct {
	boarding
	full  kv.Key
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
func (l *loader) load(ctx, soon context.Context, keys []kv.Key, values map[string]any, from source,
	opts kv.WriteOptions) error {
	if from.isNil() {
		return errs.Wrap(whatLoads, l.Name, errs.Invalidf("a nil load"))
	}
	ttl, err := l.WriteTTL(opts)
	if err = errors.Join(err, kv.CheckCount(len(keys))); err != nil {
		return errs.Wrap(whatLoads, l.Name, err)
	}
	if err := l.Store.Usable(ctx); err != nil && l.Store.Node.Failure() == nil { // else load still runs
		return errs.Wrap(whatLoads, l.Name, err)
	}
	ctx, cancel := l.Store.Bound(ctx)
	defer cancel()
	until, _ := ctx.Deadline()
	call := &loading{l, from, ttl, min(lease.Patience, time.Until(until)/4)}
	if keys, err = call.await(ctx, soon, keys, values, false); err != nil || len(keys) == 0 {
		return err
	}
	soon, cancel = askContext(ctx, l.Store)
	defer cancel()
	_, err = call.await(ctx, soon, keys, values, true)
	return err
}

// await waits for the loads of some keys, and adds their values to values.
//
// GetOrLoad and GetOrLoadMany share values, but not errors. If the source lacks a key, the function
// of GetOrLoad returns an error, while that of GetOrLoadMany leaves the key out. So if a load of
// the other kind has ended without a value, await returns the key, and the caller loads it alone.
func (l *loading) await(ctx, soon context.Context, keys []kv.Key, values map[string]any,
	alone bool) (left []kv.Key, err error) {
	all, err := l.want(soon, keys)
	defer l.flights.leave(ctx, boardings(all)...)
	if err == nil {
		err = l.join(ctx, soon, all, alone)
	}
	if err != nil {
		return nil, errs.Wrap(whatLoads, l.Name, err)
	}
	for _, w := range all {
		result, ok := l.flights.wait(ctx, w.seat).(func() (any, error))
		if !ok {
			return nil, errs.Wrap(whatLoads, l.Name, errs.WithContext(ctx, errs.ErrTimeout))
		}
		switch v, err := result(); {
		case err != nil && w.seat.flight.many != l.source.isMany():
			left = append(left, w.full)
		case err != errNoValue:
			if values[w.key] = v; err != nil {
				return nil, err
			}
		}
	}
	return left, nil
}

func boardings(all []*wanted) []*boarding {
	b := make([]*boarding, len(all))
	for i, w := range all {
		b[i] = &w.boarding
	}
	return b
}

// want finds the shards of some keys. If this node cannot use the partitions, load still runs, and
// its values are not stored. Only wrong arguments are an error.
func (l *loading) want(ctx context.Context, keys []kv.Key) (all []*wanted, err error) {
	shards, err := l.Shards(ctx)
	if errors.Is(err, errs.ErrInvalid) {
		return nil, err
	}
	var none *kv.Shard
	if err != nil {
		none = l.UnavailableShard(err)
	}
	for _, key := range keys {
		w := &wanted{full: key, shard: none, reached: none == nil}
		if err := key.Check(); err != nil {
			return nil, err
		}
		if none == nil {
			if w.shard, err = l.Locate(ctx, shards, key); err != nil {
				return nil, err
			}
		}
		w.key, w.table, w.values = key.Encoded, w.shard.Table, l.Schema.ValueType
		all = append(all, w)
	}
	return all, nil
}

// join gets the caller a seat for each key, and begins a load if necessary.
//
// Another node may have removed an entry before this call, although the removal has not arrived
// here. So a caller that joins a running load asks the leader whether the load is too old. If the
// leader does not answer, the caller joins it all the same.
func (l *loading) join(ctx, soon context.Context, all []*wanted, alone bool) (err error) {
	defer errs.Catch(l.Store.Fail, &err)
	flights := l.flights
	for confirmed := all[0].shard.Part != nil; len(all) > 0; confirmed = true { // see findChanges
		kv.ForEach(lotsOf(all), func(_ int, t *lot) error { t.findChanges(soon); return nil })
		err := flights.board(ctx, boardings(all), l.source.isMany(), alone, func(fl *flight) func() {
			return l.newTrip(fl, all).run
		})
		if err != nil {
			return err
		}
		joined := slices.DeleteFunc(slices.Clone(all), func(w *wanted) bool { return w.first })
		if all = nil; !confirmed && len(joined) > 0 {
			short, cancel := context.WithTimeout(ctx, maxStoreWait)
			_ = l.Store.Node.Reads.Mark(short)
			cancel()
			all = slices.DeleteFunc(slices.Clone(joined), func(w *wanted) bool {
				return w.table.Key(w.key).Changed <= w.seat.since && w.shard.Resets() == w.resets
			})
			flights.leave(ctx, boardings(all)...)
		}
		l.Usage.Shared.Add(uint64(len(joined) - len(all)))
	}
	return nil
}

// findChanges finds out when the keys have last changed. For a partition, it asks the leader.
func (t *lot) findChanges(ctx context.Context) {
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
