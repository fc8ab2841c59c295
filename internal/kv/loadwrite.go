package kv

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/node"
)

// Loaded is a value that a load function returned, encoded for [Shard.SetIfUnchanged].
type Loaded struct {
	Key   string
	Bytes []byte // nil for a nil slice of bytes, and for a removal
	TTL   command.PairTTL
	Tags  command.Tags
	Old   uint64 // the version of the entry to replace; 0 if there is none
}

// SetIfUnchanged stores the values whose keys have not changed after version since, and whose tags have not
// been invalidated after version tagsSince. It uses as few operations as their size allows, and returns the
// number of skipped values and, after an error, the number of failed ones. If a value is too large, it
// removes the entry that the value would have replaced. Operations without a removal are optional; see
// [forward.WithOptional]. The age and the TTL of the entries count from loadEnd, so that a delayed write neither looks
// newer nor lasts longer.
func (s *Shard) SetIfUnchanged(ctx context.Context, values []Loaded, since, tagsSince uint64, loadEnd node.Moment,
	ttl command.TTL) (skipped, failed int, err error) {
	if len(values) == 0 {
		return 0, 0, nil
	}
	now, isKnown := s.Engine.awaitTime()
	if !isKnown {
		return 0, len(values), errs.ErrNoLeader
	}
	loadedAt := max(now-int64(s.Engine.node.Since(loadEnd)), 1)
	return s.setIfUnchanged(ctx, nilsLast(values), since, tagsSince, loadedAt, ttl)
}

// awaitTime returns the cluster time. A node that has just started waits for it, for at most the cache's timeout.
func (eng *Engine) awaitTime() (int64, bool) {
	if now, isKnown := eng.node.Time(); isKnown {
		return now, true
	}
	ctx, cancel := context.WithTimeout(eng.closing, eng.Config.Timeout)
	defer cancel()
	return eng.node.AwaitTime(ctx)
}

func (s *Shard) setIfUnchanged(ctx context.Context, values []Loaded, since, tagsSince uint64, loadedAt int64,
	ttl command.TTL) (skipped, failed int, err error) {
	set := func(values []Loaded) {
		moreSkipped, moreFailed, setErr := s.setIfUnchanged(ctx, values, since, tagsSince, loadedAt, ttl)
		skipped += moreSkipped
		failed += moreFailed
		err = cmp.Or(err, setErr)
	}
	for len(values) > 0 {
		var pairs []byte
		n := 0
		var old uint64
		areNil := values[0].isNil()
		for _, v := range values {
			size := len(pairs) + len(v.Key) + len(v.Bytes) + len(v.Tags) + command.OpOverhead
			if n > 0 && (size > s.Group.MaxOperation() || v.isNil() != areNil) {
				break
			}
			pairs = command.AppendPair(pairs, v.Key, v.Bytes, v.TTL, v.Tags)
			n++
			old = max(old, v.Old)
		}
		opCtx := forward.WithOptional(ctx, !slices.ContainsFunc(values[:n], Loaded.isRemoval))
		r, opErr := s.Do(opCtx, command.SetManyIfUnchanged, "storing a loaded value", len(pairs),
			func(dst []byte, timeout uint64) []byte {
				target := s.opened.WithOptions(s.Target)
				if areNil {
					target.Format = target.Format.ForNil()
				}
				dst = command.AppendSetManyIfUnchanged(dst, timeout, target, old, since, tagsSince, loadedAt, ttl, n)
				return append(dst, pairs...)
			})
		batch := values[:n]
		values = values[n:]
		skipped += int(r.Version)

		// An operation is atomic, so one value can cause the whole batch to be rejected. Split an oversized
		// batch in half. If the cache is full, retry only what may need no room.
		var retried []Loaded
		switch tooLarge := errors.Is(opErr, errs.ErrTooLarge); {
		case opErr == nil:
			continue
		case tooLarge && n > 1:
			set(batch[:n/2])
			set(batch[n/2:])
			continue
		case tooLarge && old != 0 && !batch[0].isRemoval():
			_, _, removeErr := s.setIfUnchanged(ctx, []Loaded{{Key: batch[0].Key, TTL: command.Remove, Old: old}},
				since, tagsSince, loadedAt, ttl)
			opErr = errors.Join(opErr, removeErr)
		case errors.Is(opErr, errs.ErrFull):
			retried = withoutGrowth(batch)
			if len(retried) < n {
				set(retried)
			}
		}
		failed += n - len(retried)
		err = opErr
	}
	return skipped, failed, err
}

func (v Loaded) isRemoval() bool { return v.TTL == command.Remove }
func (v Loaded) isNil() bool     { return v.Bytes == nil && !v.isRemoval() }

// nilsLast returns values with the nil slices at the end. Those need operations of their own, because an operation has
// only one format.
func nilsLast(values []Loaded) []Loaded {
	if !slices.ContainsFunc(values, Loaded.isNil) {
		return values
	}
	nils := slices.DeleteFunc(slices.Clone(values), func(v Loaded) bool { return !v.isNil() })
	others := slices.DeleteFunc(slices.Clone(values), Loaded.isNil)
	return append(others, nils...)
}

// withoutGrowth returns the values that add no entry, or if that is all of them, the removals.
func withoutGrowth(values []Loaded) []Loaded {
	isNew := func(v Loaded) bool { return v.Old == 0 && !v.isRemoval() }
	if slices.ContainsFunc(values, isNew) {
		return slices.DeleteFunc(slices.Clone(values), isNew)
	}
	return slices.DeleteFunc(slices.Clone(values), func(v Loaded) bool { return !v.isRemoval() })
}

// defaultLoadTTL is the TTL of a loaded value if no option sets one. Entries outlive deployments, so nothing else
// would remove a value whose invalidation was forgotten.
const defaultLoadTTL = 24 * time.Hour

// LoadTTL is [Map.WriteTTL] for a loaded value. Its default is not explicit, so the map's TTL or TTLFunc overrides it.
func (m *Map) LoadTTL(opts WriteOptions) (command.TTL, error) {
	ttl, err := m.WriteTTL(opts)
	if ttl == (command.TTL{}) {
		ttl.Nanoseconds = int64(defaultLoadTTL)
	}
	return ttl, err
}

// Lifetime returns the TTL that an entry written with ttl would get, or 0 if it would not expire.
func (m *Map) Lifetime(ttl command.TTL) time.Duration {
	if ttl.Capped {
		own := time.Duration(ttl.Nanoseconds)
		return min(own, cmp.Or(m.Lifetime(command.TTL{}), own))
	}
	if ttl.Explicit {
		return time.Duration(ttl.Nanoseconds)
	}
	info, _ := m.Engine.node.Table(m.Name).Info()
	switch declared := time.Duration(info.TTL); {
	case m.MapTTL != 0 && (declared == 0 || m.MapTTL < declared): // the handle's TTL may not be registered yet
		return m.MapTTL
	case info.HasTTL:
		return declared
	}
	return time.Duration(ttl.Nanoseconds)
}

// CanMakeRoom reports whether the map has room for a write of that many entries and bytes, or can evict enough, several
// times over.
func (m *Map) CanMakeRoom(entries, bytes int64) bool {
	const margin = 4
	entries, bytes = margin*entries, margin*bytes
	account := m.Engine.node.MetadataState().Account()
	if account.Pinned+bytes > account.Limit {
		return false
	}
	info, _ := m.Engine.node.Table(m.Name).Info()
	if info.Policy == command.NoEviction {
		entries += int64(info.Entries)
		bytes += info.Bytes
	}
	return (info.MaxEntries == 0 || entries <= info.MaxEntries) && (info.MaxBytes == 0 || bytes <= info.MaxBytes)
}

// Capacity returns an upper bound for the bytes of the map's entries on this node.
func (m *Map) Capacity() int64 {
	capacity := m.Engine.node.Capacity()
	info, _ := m.Engine.node.Table(m.Name).Info()
	return min(capacity, cmp.Or(info.MaxBytes, capacity))
}
