package kv

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/lease"
)

// Track starts recording changes to key, and returns the version that this node has applied. For an
// untracked key, [Shard.Changes] returns only an upper bound on the version of its last change. In a
// partition, the returned Tracking is empty, because the leader tracks the keys that it has leased.
func (s *Shard) Track(key string) (fsm.Tracking, uint64) {
	if s.Part != nil {
		// Return at least 1, because version 0 would be valid in any cluster.
		return fsm.Tracking{}, max(s.Table.Key(key).Now, 1)
	}
	tracking, state := s.Table.Track(key)
	return tracking, state.Now
}

// Changes returns when keys last changed, according to this node's replica or the partition's leader.
// The result is empty if the leader does not respond in time.
func (s *Shard) Changes(ctx context.Context, timeout time.Duration, keys []string) (r lease.Result) {
	switch {
	case s.Err != nil:
	case s.Part == nil:
		r = lease.Changes(keys, s.Table.Key)
	case timeout > 0 && s.Outage() == 0:
		r, _ = s.Leases.Lookup(ctx, time.Now().Add(timeout), keys)
	}
	return r
}

// LatestChanges is like [Shard.Changes], but includes all changes that were acknowledged before the call.
// It reports false if it cannot confirm that within the timeout.
func (m *Map) LatestChanges(ctx context.Context, timeout time.Duration, s *Shard, keys []string) (lease.Result, bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var err error
	switch {
	case s.Err != nil || timeout <= 0 || s.Outage() != 0:
		return s.Changes(ctx, 0, keys), false
	case s.Part == nil:
		err = m.Store.Node.Reads.Barrier(ctx)
	case !m.IsEventual(): // under Eventual consistency, a possibly deposed leader's response suffices
		_, err = s.Part.Writes.Barrier(ctx)
	}
	r := s.Changes(ctx, timeout, keys)
	return r, err == nil && r.Changed != nil
}

// Loaded is a value that a load function returned, encoded for [Shard.SetIfUnchanged].
type Loaded struct {
	Key   string
	Bytes []byte
	TTL   command.PairTTL
	Tags  command.Tags
	Old   uint64 // the version of the entry to replace; 0 if there is none
}

// SetIfUnchanged stores the values whose keys have not changed after version since, and whose tags have not
// been invalidated after version tagsSince. It uses as few operations as their size allows, and returns the
// number of skipped values and, after an error, the number of failed ones. If a value is too large, it
// removes the entry that the value would have replaced. Operations without a removal are optional; see
// [forward.WithOptional].
func (s *Shard) SetIfUnchanged(ctx context.Context, values []Loaded, since, tagsSince uint64,
	ttl command.TTL) (skipped, failed int, err error) {
	set := func(values []Loaded) {
		moreSkipped, moreFailed, setErr := s.SetIfUnchanged(ctx, values, since, tagsSince, ttl)
		skipped, failed, err = skipped+moreSkipped, failed+moreFailed, cmp.Or(err, setErr)
	}
	for len(values) > 0 {
		var pairs []byte
		n, old := 0, uint64(0)
		for _, v := range values {
			if n > 0 && len(pairs)+len(v.Key)+len(v.Bytes)+len(v.Tags)+command.OpOverhead > s.Group.MaxOperation() {
				break
			}
			pairs, n, old = command.AppendPair(pairs, v.Key, v.Bytes, v.TTL, v.Tags), n+1, max(old, v.Old)
		}
		opCtx := forward.WithOptional(ctx, !slices.ContainsFunc(values[:n], Loaded.isRemoval))
		r, opErr := s.Do(opCtx, command.SetManyIfUnchanged, "storing a loaded value", len(pairs),
			func(dst []byte, timeout uint64) []byte {
				target := s.opened.withOptions(s.Target)
				dst = command.AppendSetManyIfUnchanged(dst, timeout, target, old, since, tagsSince, ttl, n)
				return append(dst, pairs...)
			})
		batch := values[:n]
		values, skipped = values[n:], skipped+int(r.Version)

		// An operation is atomic, so one value can cause the whole batch to be rejected. Split an oversized
		// batch in half. If the cache is full, retry only the removals.
		var removals []Loaded
		switch tooLarge := errors.Is(opErr, errs.ErrTooLarge); {
		case opErr == nil:
			continue
		case tooLarge && n > 1:
			set(batch[:n/2])
			set(batch[n/2:])
			continue
		case tooLarge && old != 0 && !batch[0].isRemoval():
			_, _, removeErr := s.SetIfUnchanged(ctx, []Loaded{{Key: batch[0].Key, TTL: command.Remove, Old: old}},
				since, tagsSince, ttl)
			opErr = errors.Join(opErr, removeErr)
		case errors.Is(opErr, errs.ErrFull):
			removals = slices.DeleteFunc(slices.Clone(batch), func(v Loaded) bool { return !v.isRemoval() })
			if len(removals) < n {
				set(removals)
			}
		}
		failed, err = failed+n-len(removals), opErr
	}
	return skipped, failed, err
}

func (v Loaded) isRemoval() bool { return v.TTL == command.Remove }

// routed is implemented by types that embed a [Hit].
type routed interface{ hit() *Hit }

func (h *Hit) hit() *Hit { return h }

// Split groups keys by shard, in batches that fit into one lease request.
func Split[T routed](all []T) (batches [][]T) {
	var sizes []int // sizes[i] is the size of the keys and tags in batches[i], in bytes
	for _, item := range all {
		h, i := item.hit(), len(batches)-1
		for i >= 0 && batches[i][0].hit().Shard != h.Shard {
			i--
		}
		if i < 0 || len(batches[i]) == lease.MaxKeys || sizes[i] >= lease.MaxBytes {
			i, batches, sizes = len(batches), append(batches, nil), append(sizes, 0)
		}
		batches[i], sizes[i] = append(batches[i], item), sizes[i]+len(h.Key)+len(h.Tags)
	}
	return batches
}

// KeysOf returns the encoded keys of a batch.
func KeysOf[T routed](batch []T) []string {
	keys := make([]string, len(batch))
	for i, item := range batch {
		keys[i] = item.hit().Key
	}
	return keys
}
