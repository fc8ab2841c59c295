package loader

import (
	"context"

	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/lease"
)

// A load is only as new as the replica that it can read. Its function may read other maps, and find entries there that
// the leader has already removed. In a replicated map, a load therefore reflects only those changes of its key and tags
// that this node had applied when it started. A partitioned map has no such replica, and relies on the leader alone.

// advance records that the load reflects all changes of its key up to a version.
func (c *call) advance(version uint64) {
	if version > c.baseVersion.Load() {
		c.baseVersion.Store(version)
	}
}

// recordBaseVersions advances calls whose loads have not started to the version in the leader's response, or to that
// of the replica if it has yet to apply a change of their key.
func (f *fetch) recordBaseVersions(s shard, calls []*call, r lease.Response) {
	readable := r.Version
	if f.replicated {
		readable = f.awaitChanges(s, r)
	}
	for i, c := range calls {
		if !f.replicated || r.Changed[i] <= readable {
			c.advance(r.Version)
			continue
		}
		c.advance(readable)
		if c.Version > readable {
			c.Version = 0 // the value must not shadow an entry that is newer than itself
		}
	}
}

// recordCurrentVersion advances the calls of a batch that requests no lease.
func (f *fetch) recordCurrentVersion(ctx context.Context, b *batch) {
	r := b.shard.Changes(ctx, f.timeout, keysOf(b.calls))
	for _, c := range b.calls {
		c.advance(r.Version)
	}
}

// awaitChanges waits briefly for the replica if it lacks a change of a key that is about to be loaded, because that
// load would be discarded. It returns the replica's version.
func (f *fetch) awaitChanges(s shard, r lease.Response) uint64 {
	applied := f.group.replica.Version()
	for i, status := range r.Statuses {
		loadsNow := status == lease.Granted || status == lease.Denied
		if loadsNow && r.Changed[i] > applied {
			s.CatchUp(f.ctx, f.timeout, r.Index)
			return f.group.replica.Version()
		}
	}
	return applied
}

// recordTagsVersion records the version after which an invalidation of tags affects a load that starts now.
func (f *fetch) recordTagsVersion(calls []*call) {
	if !f.hasTags {
		return
	}
	applied := f.group.replica.Version()
	for _, c := range calls {
		switch base := c.baseVersion.Load(); {
		case f.replicated:
			c.tagsVersion = applied
		case base == kv.UnknownVersion:
			// A new partition has no version yet, so its whole history counts. The version of the key still ties
			// the store to this cluster.
			c.tagsVersion = 0
		default:
			c.tagsVersion = base
		}
	}
}
