package loader

import (
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

const (
	// maxRefreshes is the maximum number of concurrent refreshes of one map on a node. The limit is per map, so that a
	// source that hangs does not stop the refreshes of another.
	maxRefreshes = 256
	// refreshTimeout is how long a refresh waits for a response from the cluster.
	refreshTimeout = time.Second
	// refreshCooldown is the minimum interval between a node's refreshes of one key. Without it, every read
	// of an entry that is due for a refresh would send a lease request. Backoff after failed refreshes is
	// separate, and is enforced by the leader. The interval also follows a failed reload in such a map.
	refreshCooldown = time.Second
)

// refresh starts reloading the entries that are older than RefreshAfter allows (see isDue) and
// have no call in flight. It does not wait.
func (l *loader) refresh(src source, opts kv.WriteOptions, hits []hit) {
	if l.refreshAfter == 0 {
		return
	}
	defer panics.Catch(l.group.store.Fail)
	var due []hit
	for i := range hits {
		if l.isDue(&hits[i]) {
			due = append(due, hits[i])
		}
	}
	l.startRefresh(src, opts, due)
}

// isDue reports whether the entry of h should be refreshed. During an outage, a revalidation counts as a refresh. Once
// the entry is in doubt, the next one waits for the reload, however short RefreshAfter is.
func (l *loader) isDue(h *hit) bool {
	if !l.table.IsDue(h.Entry) {
		return false
	}
	age, isRevalidated := l.revalidationAge(h.Key, h.shard.Validation(h.Entry))
	if !isRevalidated || h.shard.Outage() == 0 {
		return true
	}
	return age >= l.refreshAfter && !l.table.InDoubt(h.shard, h.Key, l.table.StoredAt(h.Entry))
}

// startRefresh starts reloading those of the entries and node-local values in due that have no call in flight.
func (l *loader) startRefresh(src source, opts kv.WriteOptions, due []hit) {
	if len(due) == 0 {
		return
	}
	due = due[:min(len(due), command.MaxElements)]
	limit := l.group.timeout
	for _, h := range due {
		if h.Expiry != 0 {
			limit = max(limit, l.group.host.Remaining(h.Expiry))
		}
	}
	ttl, err := l.table.WriteTTL(opts)
	if err != nil { // the read was a hit, so invalid write options are not reported
		return
	}
	l.table.Observe()
	f := l.group.newRefresh(&job{loader: l, source: src, opts: opts, ttl: ttl}, due)
	if f == nil {
		return
	}
	l.group.store.Go(func() {
		defer l.group.finishRefresh(f)
		timeout := panics.AfterFunc(l.group.store.Fail, limit, f.cancel)
		defer timeout.Stop()
		f.run()
	})
}

// newRefresh returns a fetch for the entries in due that have no call in flight. It returns nil if there
// are none, or if maxRefreshes are already running.
func (g *Group) newRefresh(j *job, due []hit) (f *fetch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, h := range due {
		if len(g.callsOf(j.key(h.Key))) > 0 || (f == nil && g.numRefreshes[j.name] == maxRefreshes) {
			continue
		}
		if f == nil {
			f = j.newFetch(refreshTimeout)
			f.isRefresh = true
			g.numRefreshes[j.name]++
		}
		old := group.Entry{Key: strings.Clone(h.Key), Version: h.Version}
		g.newCall(f, hit{h.shard, old}, h.shard.Outage())
	}
	return f
}

// finishRefresh removes the calls of a refresh after the cooldown.
func (g *Group) finishRefresh(f *fetch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.numRefreshes[f.name]--
	if g.numRefreshes[f.name] == 0 {
		delete(g.numRefreshes, f.name)
	}
	for _, c := range f.calls {
		c.loaded = result{}
		if len(f.callers) == 0 {
			c.result = result{}
		}
	}
	f.removeAfterCooldown(f.calls)
}

func (f *fetch) removeAfterCooldown(calls []*call) {
	if len(calls) == 0 {
		return
	}
	g := f.group
	panics.AfterFunc(g.store.Fail, min(refreshCooldown, f.refreshAfter/2), func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		for _, c := range calls {
			g.remove(c)
		}
	})
}

func (f *fetch) refreshFailed(err error) {
	if f.group.store.Err() == nil && f.group.logLimiter.Allow("refresh\n"+f.name) {
		f.group.log.Warn("refresh failed; keeping the old value until it expires", "event", "refresh_failed",
			"map", f.name, "error", guard.Error(err))
	}
}
