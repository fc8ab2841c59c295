package loader

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// refreshPause is the time after a failed refresh until the next one of the same key on this node.
const refreshPause = time.Second

// refresh begins to load new values for the entries that are old. It does not wait.
func (l *loader) refresh(ctx context.Context, from source, opts kv.WriteOptions, hits ...kv.Hit) {
	if l.RefreshAfter == 0 {
		return
	}
	defer panics.Catch(l.Store.Fail)
	ttl, err := l.WriteTTL(opts)
	if !ttl.Explicit { // if an operator has shortened the TTL of the map, a new value must not look old
		ttl.Nanoseconds, ttl.Explicit = int64(l.MapTTL), true
	}
	var old []*wanted
	limit, left := l.Store.Config.Timeout, ttl.Nanoseconds-int64(l.RefreshAfter)
	for _, h := range hits {
		isOld := left > 0 && h.Deadline != 0 && l.Store.Node.Passed(h.Deadline-left)
		if isOld && err == nil && len(old) < command.MaxElements {
			w := &wanted{shard: h.Shard, reached: true, there: group.Entry{Version: h.Version}}
			w.flightKey = flightKey{table: h.Shard.Table, values: l.Schema.ValueType, key: h.Key, refresh: true}
			old, limit = append(old, w), max(limit, l.Store.Node.Remaining(h.Deadline))
		}
	}
	if len(old) == 0 {
		return
	}
	call := &loading{loader: l, source: from, ttl: ttl}
	l.flights.refresh(ctx, boardings(old), limit, from.isMany(), func(fl *flight) func() time.Duration {
		return call.newTrip(fl, old).runRefresh
	})
}

// runRefresh runs a refresh, and returns the time until the next one of its keys may begin. Without
// that pause, a node would ask the leader at each read while another node loads the value.
func (t *trip) runRefresh() time.Duration {
	t.run()
	err := t.err.Load()
	if err == nil || t.Store.Err() != nil {
		return min(t.RefreshAfter, refreshPause)
	}
	if t.Store.Reminders.Due("refresh\n" + t.Name) {
		t.Store.Log.Warn("a refresh has failed; the old value stays until its deadline", "event", "refresh_failed",
			"map", t.Name, "error", *err)
	}
	return refreshPause
}
