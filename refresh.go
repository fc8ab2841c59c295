package imdgo

import (
	"context"
	"reflect"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// RefreshAfter is a [MapOption] for GetOrLoad and GetOrLoadMany. If the value of an entry is older
// than this, they return it at once, and one node of the cluster loads a new value in the
// background. An entry that nobody asks for is not refreshed. Minimum: more than 0.
//
// Pass a longer [TTL] in the same call of [OpenMap] or [OpenPartitionedMap]. The age of a value is
// that TTL minus the entry's remaining time. So an entry that was set with a shorter TTL is
// refreshed sooner. If GetOrLoad has a TTL of its own, that TTL counts instead. A refreshed value
// gets that TTL, also if [Cluster.Configure] has given the map another one.
//
// A refresh never replaces a newer value, and never brings a deleted entry back. If it fails or
// panics, the entry stays until its deadline, and the node logs the event refresh_failed. The node
// tries again after a second, if somebody asks for the key. The context of the load function ends
// at the deadline of the entry, but not before the limit of [WithTimeout].
//
// If the function of GetOrLoadMany leaves a key out, the entry stays as after a failure, without a
// warning. To remove the entry at once, call Delete.
type RefreshAfter time.Duration

func (d RefreshAfter) applyMap(s *mapSettings) error {
	if s.refreshAfter = time.Duration(d); d <= 0 {
		return invalid("RefreshAfter(%v): it must be positive", time.Duration(d))
	}
	return nil
}

// refreshPause is the time after a failed refresh until the next one of the same key on this node.
const refreshPause = time.Second

// hit is an entry that a caller has found.
type hit[K Key] struct {
	key   K
	shard *shard
	group.Entry
}

// hit returns the entry under a key. If the entry has just gone, the result has no deadline.
func (m *Map[K, V]) hit(key K) hit[K] {
	defer panics.Catch(m.entries.cache.fail)
	h := hit[K]{key: key, shard: m.shard}
	if e, v := m.table.Lookup(m.entries.target.Type, value.EncodeKeyIn(new([16]byte), key)); v != nil {
		h.Entry = group.EntryOf(e, v)
	}
	return h
}

// refresh begins to load new values for the entries that are old. It does not wait.
func (e *entries[K, V]) refresh(ctx context.Context, from source[K, V], opts []WriteOption, hits ...hit[K]) {
	if e.refreshAfter == 0 {
		return
	}
	defer panics.Catch(e.cache.fail)
	ttl, err := e.ttl(opts)
	if !ttl.Explicit { // if an operator has shortened the TTL of the map, a new value must not look old
		ttl.Nanoseconds, ttl.Explicit = int64(e.mapTTL), true
	}
	var old []*wanted[K]
	limit, left := e.cache.settings.timeout, ttl.Nanoseconds-int64(e.refreshAfter)
	for _, h := range hits {
		isOld := left > 0 && h.Deadline != 0 && e.cache.node.Passed(h.Deadline-left)
		if isOld && err == nil && len(old) < command.MaxElements {
			w := &wanted[K]{typed: h.key, shard: h.shard, reached: true, there: group.Entry{Version: h.Version}}
			w.flightKey = flightKey{table: h.shard.table, values: reflect.TypeFor[V](), key: h.Key, refresh: true}
			old, limit = append(old, w), max(limit, e.cache.node.Remaining(h.Deadline))
		}
	}
	if len(old) == 0 {
		return
	}
	l := &loading[K, V]{entries: e, source: from, ttl: ttl}
	e.cache.flights.refresh(ctx, boardings(old), limit, from.many != nil, func(fl *flight) func() time.Duration {
		return l.newTrip(fl, old).runRefresh
	})
}

// runRefresh runs a refresh, and returns the time until the next one of its keys may begin. Without
// that pause, a node would ask the leader at each read while another node loads the value.
func (t *trip[K, V]) runRefresh() time.Duration {
	t.run()
	err := t.err.Load()
	if err == nil || t.cache.open() != nil {
		return min(t.refreshAfter, refreshPause)
	}
	if t.cache.reminders.due("refresh\n" + t.name) {
		t.cache.log.Warn("a refresh has failed; the old value stays until its deadline", "event", "refresh_failed",
			"map", t.name, "error", *err)
	}
	return refreshPause
}
