package loader

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	entries "github.com/inelpandzic/imdgo/internal/store"
)

// This file declares what the loader needs from the layers below it. bind.go connects these interfaces to the packages
// kv, node and lease, whose methods of the same names have the full documentation.

// A store is the cache whose maps are loaded; see [kv.Store].
type store interface {
	// Go calls f in a goroutine that Close waits for. It returns false if the cache is closing.
	Go(f func()) bool
	// Closing returns a context that is canceled when the cache closes.
	Closing() context.Context
	// Fail stops the node after a panic.
	Fail(error)
	// Err returns an error if the cache is closed or the node failed.
	Err() error
	// CheckUsable is like Err, but also fails if ctx is done.
	CheckUsable(ctx context.Context) error
}

// A host is the node that the loader runs on; see [node.Node].
type host interface {
	// Now and Since measure time, including any time for which the machine was suspended.
	Now() node.Moment
	Since(node.Moment) time.Duration
	// Remaining returns the time until an expiry, which is in cluster time.
	Remaining(expiry int64) time.Duration
	// Time returns the cluster time, or false if it is unknown.
	Time() (int64, bool)
	// Failure returns nil unless the node has failed.
	Failure() error
}

// A replica is this node's replica of the metadata group.
type replica interface {
	// Version returns the version of the last change that the replica has applied.
	Version() uint64
}

// A hit is a key, its shard, and the entry that a lookup has found there, if any.
type hit struct {
	shard shard
	group.Entry
}

// A table finds the entries of one map, and has the rules for writing them; see [kv.Map].
type table interface {
	// Route returns one hit per key, with only the key and its shard set. If the shards cannot be opened by the
	// deadline, the hits refer to a placeholder whose Err is not nil. Route fails only for invalid arguments.
	Route(ctx context.Context, deadline time.Time, keys []kv.Key) ([]hit, error)
	// Probe fills in the entries that it finds. It reports false if other nodes have not responded by the deadline.
	Probe(ctx context.Context, deadline time.Time, hits []hit) (responded bool)
	// FindLocal returns the key's entry in the replica of a replicated map, if that has the map's consistency.
	FindLocal(key string) (group.Entry, bool)
	// StoredAt returns the cluster time at which an entry was stored.
	StoredAt(group.Entry) int64
	// InDoubt reports whether a value that was stored at the given cluster time must be reloaded.
	InDoubt(s shard, key string, stored int64) bool
	// IsDue reports whether an entry is due for a refresh.
	IsDue(group.Entry) bool
	// Age returns the time since an entry was written.
	Age(group.Entry) time.Duration
	// Observe makes the map report this node's writes to the Group from now on; see [kv.Observer].
	Observe()

	// WriteTTL returns the TTL of a write with the given options.
	WriteTTL(kv.WriteOptions) (command.TTL, error)
	// Lifetime returns how long an entry that is written with a TTL lives, or 0 if it does not expire.
	Lifetime(command.TTL) time.Duration
	// CheckValue returns an error if a value cannot be stored.
	CheckValue(kv.Value) error
}

// A schema relates stored values to the value type of one map.
type schema interface {
	// IsForeign reports whether the map cannot read a value; see [command.Format.CanRead].
	IsForeign(command.Format) bool
	// IsContested reports whether an entry has another schema version, which a running process still uses.
	IsContested(group.Entry) bool
	// Adapt returns a stored value in the map's own encoding. It fails for a foreign value.
	Adapt(f command.Format, data []byte) ([]byte, error)
	// WarnUnreadable records that a read skipped an entry.
	WarnUnreadable(error)
}

// A shard is the part of a map in one Raft group; see [kv.Shard]. Shards are comparable.
type shard interface {
	local.Shard
	// Err returns the reason if the shard is only a placeholder. The loader then uses it for no request.
	Err() error
	// Period returns the group's current period on this node.
	Period() local.Period
	// Outage returns the Outage of that period: 0 if the group has a reachable leader, and the node can apply its log.
	Outage() uint64
	// DataID returns a number that changes when no running load may store its value, or 0 if it is unknown.
	DataID() uint64

	// PrecedesGap reports whether a value that was stored at the given cluster time may have missed an invalidation
	// that is lost.
	PrecedesGap(stored int64) bool

	// Peek returns the key's entry in this node's replica, however stale that is, unless its invalidation is pending.
	Peek(key string) (group.Entry, bool)
	// Validation and SetValidation access the validation of this node's copy of an entry, if it has one.
	Validation(group.Entry) entries.Validation
	SetValidation(group.Entry, entries.Validation)

	// NewLeases returns the leases for one call of a load function; see [lease.Client.Load].
	NewLeases(maxAge time.Duration) leases
	// CatchUp waits until reads on this node see the log up to index. It returns false on timeout.
	CatchUp(ctx context.Context, timeout time.Duration, index uint64) bool

	// Hides and HidesTags report whether this node has a pending invalidation of a key, or of any of the tags.
	Hides(key string) bool
	HidesTags(command.Tags) bool
	// AwaitRemovals and AwaitTagRemovals wait until pending invalidations have been applied, and report whether
	// they have.
	AwaitRemovals(ctx context.Context, deadline time.Time, keys []string) bool
	AwaitTagRemovals(ctx context.Context, deadline time.Time) bool

	// Track starts recording changes to key, and returns the version that this node has applied.
	Track(key string) (fsm.Tracking, uint64)
	// History returns a history that includes every change that reads on this node may have seen.
	History() kv.History
	// Changes returns when keys last changed. The result is empty if the leader does not respond in time.
	Changes(ctx context.Context, timeout time.Duration, keys []string) lease.Result
	// LatestChanges is like Changes, and reports whether it includes all changes acknowledged before the call.
	LatestChanges(ctx context.Context, timeout time.Duration, keys []string, eventual bool) (lease.Result, bool)
	// CheckTags fills in the results of the checks that it can make.
	CheckTags(ctx context.Context, timeout time.Duration, checks []*kv.TagCheck)
	// SetIfUnchanged stores the values whose keys have not changed after version since, and whose tags have not been
	// invalidated after version tagsSince. Their age counts from loadEnd.
	SetIfUnchanged(ctx context.Context, values []kv.Loaded, since, tagsSince uint64, loadEnd node.Moment,
		ttl command.TTL) (skipped, failed int, err error)
}

// leases are the leases for one call of a load function; see [lease.Load].
type leases interface {
	// Acquire requests leases on keys. old holds the versions of the entries to replace, or is nil. maxBackoff is 0
	// except for a refresh.
	Acquire(ctx context.Context, deadline time.Time, keys []string, old []uint64,
		maxBackoff time.Duration) (lease.Response, error)
	// Await waits for a while until one of the busy keys has another status. From hedgeAt on, it requests a hedge.
	Await(ctx context.Context, timeout time.Duration, keys []string, old []uint64,
		hedgeAt time.Time) (lease.Response, error)
	// Hold renews the leases on keys until they are released or ctx is done.
	Hold(ctx context.Context, keys []string, since uint64, onRenewal func(lease.Renewal)) hold
	// Release releases the leases on keys. absent[i] reports that the data source has no value for keys[i].
	Release(keys []string, absent []bool)
}

// A hold renews the leases of a running load; see [lease.Hold].
type hold interface {
	// Release stops the renewals, and releases the leases. Only the first call takes effect.
	Release(absent []bool)
}
