package kv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Hit is the result of a lookup: an entry, which may be missing, and the shard that was read.
type Hit struct {
	Shard *Shard
	group.Entry
}

// Meta is the metadata of an entry.
type Meta struct {
	Version   uint64
	ExpiresAt time.Time // zero if the entry does not expire
}

// Meta returns the metadata of e.
func (m *Map) Meta(e *group.Entry) Meta {
	if !e.Found() || e.Expiry == 0 {
		return Meta{Version: e.Version}
	}
	return Meta{e.Version, m.Store.node.Wall(e.Expiry)}
}

// guaranteeOf returns the consistency that opts select.
func (m *Map) guaranteeOf(opts ReadOptions) node.Guarantee {
	if opts.Explicit {
		return opts.Guarantee
	}
	return m.guarantee
}

// read looks up key with the consistency that opts select. It counts neither a hit nor a miss.
func (m *Map) read(ctx context.Context, key Key, opts ReadOptions) (h Hit, err error) {
	if opts.Err != nil {
		return h, opts.Err
	}
	g := m.guaranteeOf(opts)
	if err := m.Store.CheckUsable(ctx); err != nil {
		return h, staleIfBounded(g, err)
	}
	if h.Shard, err = m.shardOf(ctx, key); err == nil {
		h.Entry, err = h.Shard.lookup(ctx, key.Encoded, g)
	}
	return h, staleIfBounded(g, err)
}

// readLocally returns the entry under key if this node holds it, and can provide the map's consistency without
// waiting.
func (m *Map) readLocally(key Key) (h Hit) {
	defer panics.Catch(m.Store.Fail)
	shards := m.router.current()
	if shards == nil || m.Store.Err() != nil {
		return h
	}
	h.Shard = shards[key.ShardIndex(len(shards))]
	if !h.Shard.Hides(key.Encoded) {
		m.probeLocally(context.Background(), &h, key.Encoded)
	}
	return h
}

// staleIfBounded wraps a timeout or ErrNoLeader in ErrStale if g specifies bounded staleness. It returns
// other errors unchanged.
func staleIfBounded(g node.Guarantee, err error) error {
	if g.Bounded && !g.Linearizable && !errors.Is(err, errs.ErrStale) &&
		(errors.Is(err, errs.ErrTimeout) || errors.Is(err, errs.ErrNoLeader)) {
		return fmt.Errorf("%w: %w", errs.ErrStale, err)
	}
	return err
}

// finishRead returns the error of a read, given the error from decoding its value. On a hit, it updates the
// counters and the eviction policy, and renews the entry under MaxIdle.
func (m *Map) finishRead(ctx context.Context, h *Hit, decodeErr error) error {
	if !h.Found() {
		return errs.ErrNotFound
	}
	if decodeErr != nil {
		return m.Checker.unreadableError(decodeErr)
	}
	if local, _ := h.Local(); local != nil {
		h.Shard.Table.MarkRead(local)
	}
	if m.Idle != 0 {
		if err := m.renewer.renew(ctx, h); err != nil {
			return err
		}
	}
	m.Counters.Hits.add()
	return nil
}

// remaining returns the time to live of e, or 0 if e does not expire. It reports false if e is
// missing, or has expired since it was read.
func (m *Map) remaining(e *group.Entry) (time.Duration, bool) {
	if e.Expiry == 0 {
		return 0, e.Found()
	}
	left := m.Store.node.Remaining(e.Expiry)
	return max(left, 0), left > 0
}

// A Walk is an iteration over encoded entries. Pass it to [Typed.Range].
type Walk struct {
	op          string
	decodeCache *Shard // the shard that caches the decoded values; nil if the caller gets its own copies
	run         func(visit func(group.Entry) bool) error
}

// walk calls body after each entry that decode accepts. If body returns false, walk stops and returns nil.
// A panic in imdgo stops the node and is returned as an error; a panic in body propagates.
func (m *Map) walk(w Walk, decode func(group.Entry) bool, body func() bool) (err error) {
	inBody := false // also stays true if body returns false
	defer func() {
		if inBody {
			err = nil
		} else if m.Store.failOnPanic(recover()) {
			err = m.Wrap(w.op, m.Store.Err())
		}
	}()
	return m.Wrap(w.op, w.run(func(e group.Entry) bool {
		if !decode(e) {
			return true
		}
		inBody = true
		inBody = !body()
		return !inBody
	}))
}

// lookup returns the entry under key, from the local replica if that satisfies g, and otherwise
// from another node.
func (s *Shard) lookup(ctx context.Context, key string, g node.Guarantee) (e group.Entry, err error) {
	defer errs.Catch(s.Store.Fail, &err)
	if s.Hides(key) {
		return e, s.Store.Err()
	}
	filter := s.newTagFilter()
	e, err = s.backend.lookup(ctx, key, g)
	if filter.hides(e.Tags) {
		return group.Entry{}, err
	}
	return e, err
}

// Page returns the selected entries of the shard, except those with a pending invalidation.
func (s *Shard) Page(ctx context.Context, want group.PageRequest) (group.Page, error) {
	hides := func(string, command.Tags) bool { return false }
	if want.Limit > 0 {
		hides = s.hider()
	}
	page, err := s.Group.Page(ctx, lookupOptions(s.Target, node.Guarantee{}), want)
	page.Entries = slices.DeleteFunc(page.Entries, func(e group.Entry) bool { return hides(e.Key, e.Tags) })
	return page, err
}

// checkType returns ErrMapMismatch if the map exists with another type.
func (s *Shard) checkType() error { return checkType(s.Table, s.Target.Type) }

func checkType(table *fsm.Table, want command.MapType) error {
	if kind, ok := table.Kind(); ok && kind != want {
		return mismatchError(kind, want)
	}
	return nil
}

// lookupOptions returns the options for reading a map from the nodes that hold its entries.
func lookupOptions(target command.Target, g node.Guarantee) group.ReadOptions {
	return group.ReadOptions{Type: target.Type, Map: target.Name, Linearizable: g.Linearizable || g.Bounded}
}
