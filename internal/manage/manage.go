// Package manage gives package admin what it needs of a cache, and other programs do not.
package manage

import (
	"context"
	"log/slog"
	"time"

	"github.com/inelpandzic/imdgo/internal/status/history"
	"github.com/inelpandzic/imdgo/monitor"
)

// Of returns the further methods of an *imdgo.Cache. Package imdgo sets Of, because this package
// cannot import it.
var Of func(cache any) Cache

// Cache has the further methods of an imdgo.Cache.
type Cache interface {
	// AddEvent records an event, so that the members show it among their own. The cache also logs
	// the event. A name has lowercase letters and underscores. If a node has more than 30 events of
	// one name within a minute, the further ones are only in its log.
	AddEvent(level slog.Level, name, text string, details map[string]string)
	// Events returns the events after a number in the order of time, and the number of the newest
	// one. The channel changed is closed when the next event arrives.
	Events(after uint64) (events []monitor.Event, newest uint64, changed <-chan struct{})
	// History returns figures of the cluster between two moments of the last hour. step is the
	// length of a period. Minimum: 1 s. Every node keeps a history of its own, which begins with
	// its process.
	History(from, to time.Time, step time.Duration) []history.Series
	// Now returns the time of the clock that events, deadlines and the history go by.
	Now() time.Time
	// Writable waits until a write would succeed. Unlike Ready, it does not wait for a promotion.
	Writable(ctx context.Context) error
	// Map opens an existing map without its Go types. If there is no such map, the error is
	// ErrNotFound. The name "" stands for the default map.
	Map(name string) (Map, error)
}

// MaxScan is the maximum number of entries that one call of [Map.Scan] returns.
const MaxScan = 1000

// Map reads and writes a map whose Go types are not known. Its methods follow those of imdgo.Map.
// Keys are text, and values are JSON. A Map is safe for concurrent use.
//
// A string key is unchanged. An integer is written in decimal, and a [16]byte as 32 hexadecimal
// digits. In JSON, bytes that are no valid UTF-8 are {"base64": "…"}.
//
// A Map reads every value. It writes texts, numbers, booleans and bytes. For all other values the
// error is ErrInvalid, because JSON does not tell their Go types: delete the entry, and let the
// program load it again. A Map does not know the type of the map either. If a program cannot read
// a value, its Get misses the entry, and GetOrLoad replaces it.
//
// In a write, a nil ttl stands for the TTL of the map.
type Map interface {
	// IsRaw reports whether the values are strings or bytes, which the cache stores unchanged.
	IsRaw() bool
	Read(ctx context.Context, key string, linearizable bool) (Entry, error)
	Set(ctx context.Context, key string, value []byte, ttl *time.Duration) error
	// SetIfVersion stores a value if the entry has the version old. 0 means that there is no entry.
	SetIfVersion(ctx context.Context, key string, old uint64, value []byte,
		ttl *time.Duration) (now uint64, stored bool, err error)
	Delete(ctx context.Context, keys ...string) error
	DeleteIfVersion(ctx context.Context, key string, old uint64) (deleted bool, err error)
	Expire(ctx context.Context, key string, ttl time.Duration) (found bool, err error)
	Persist(ctx context.Context, key string) (found bool, err error)
	Clear(ctx context.Context) error
	// Scan returns the next entries whose keys begin with a prefix, in no particular order. For the
	// first call, pass "" as cursor. For each further call, pass the result next of the previous
	// call. After the last entry, next is "". One call returns at most limit entries, and about
	// 1 MiB. It can return fewer entries than limit, or none, although there are more.
	//
	// Scan reads a replicated map from this node's memory. An entry that exists during all calls is
	// returned at least once. If a copy of a partition moves to another node, Scan can return
	// entries twice. If a cursor of a replicated map comes from another node, or this node has
	// received all entries again, the error is ErrStale: begin again with the cursor "".
	Scan(ctx context.Context, prefix, cursor string, limit int) (entries []Entry, next string, err error)
}

// Entry is an entry of a [Map]. Its memory belongs to the caller.
type Entry struct {
	Key string // as text
	// JSON is the value as JSON. It is nil if the stored bytes have no JSON form.
	JSON []byte
	// Stored is the value as the cache keeps it: the bytes of a string or a []byte, and MessagePack
	// for all other types.
	Stored    []byte
	Version   uint64
	ExpiresAt time.Time // zero: no deadline
}
