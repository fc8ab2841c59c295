package imdgo

import (
	"math"
	"reflect"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/registry"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/store"
)

// A MapOption configures a map when it is opened. There are options for:
//   - expiry: [TTL], [TTLFunc], [MaxIdle] and [RefreshAfter];
//   - size: [MaxEntries], [MaxBytes] and [EvictionPolicy];
//   - values: [SchemaVersion], [Codec], [CopyOnRead] and [TagsFunc];
//   - consistency: [WaitForAll], [Consistency] and [MaxStaleness].
//
// TTL (or MaxIdle in its place), MaxEntries, MaxBytes and EvictionPolicy are replicated: the cluster keeps
// one value of each per map. The other options apply only to calls through the returned map.
//
// Opening a map declares its replicated options for the life of the process. If members disagree, as during a
// deployment, the last declaration by a current member wins, and [Cluster.Problems] reports
// map_options_mismatch. Within one process, the last value wins too, and a warning is logged. An option
// returns to its default if members have the map open and none of them declares it. A map that no member has
// open keeps its options.
type MapOption interface{ applyMap(*kv.MapOptions) error }

// A WriteOption configures a single write. The only one is [TTL].
type WriteOption interface {
	applyWrite(kv.WriteOptions) kv.WriteOptions
}

// A ReadOption configures a single read. The options are [Consistency] and [MaxStaleness].
// They replace the map's default, and if there are several, the read satisfies all of them.
type ReadOption interface{ applyRead(*node.Guarantee) error }

// TTL is the time to live of an entry. As a [MapOption], it is the default for writes without a TTL, and does
// not affect existing entries. As a [WriteOption], it applies to the entries that are written:
//
//	err := sessions.Set(ctx, id, s, imdgo.TTL(30*time.Minute))
//
// TTL(0) means that entries do not expire, and overrides all defaults. A negative TTL is invalid. A TTL
// starts when its write is applied. It needs a unit: TTL(300) is 300 ns, and logs a warning.
//
// To compute the TTL from the value, use [TTLFunc]. To keep entries while they are used, use [MaxIdle].
type TTL time.Duration

func (t TTL) applyWrite(s kv.WriteOptions) kv.WriteOptions {
	s.TTL = command.TTL{Nanoseconds: int64(t), Explicit: true}
	s.Err = kv.CheckTTL(time.Duration(t))
	return s
}

func (t TTL) applyMap(s *kv.MapOptions) error {
	s.Declare = append(s.Declare, command.Option{Field: command.FieldTTL, Value: uint64(t)})
	s.HasTTL = true
	s.MapTTL = time.Duration(t)
	return kv.CheckTTL(time.Duration(t))
}

// TTLFunc returns a [MapOption] that computes the TTL of each entry from its key and value. Use it for tokens
// with an expiry, for Cache-Control, to remember a missing row briefly, or to add jitter:
//
//	imdgo.TTLFunc(func(_ string, t Token) time.Duration { return time.Until(t.Expiry) })
//
// f applies to every value that is written, loaded or refreshed through this map without a TTL of its own.
// Update applies it to the new value. Increment calls f(key, delta), and an existing entry keeps its expiry.
// If the map also has a [TTL], that is the upper bound, and applies to writes that do not run f, such as an
// operator's. [WithDefaultTTL] is not a bound.
//
// Unlike TTL(0), a result of zero or less means that the value is not cached. GetOrLoad still returns it, Set
// and SetMany return nil, and a previous entry is removed. SetIfAbsent, SetIfVersion, Update and Increment
// return [ErrInvalid] and change nothing, whether or not the entry exists.
//
// f runs on the writing node, and must be safe for concurrent use. If it panics, so does the caller. Opening
// the map returns ErrInvalid if f is nil, if K and V are not the map's types, or if the map has [MaxIdle].
func TTLFunc[K Key, V any](f func(K, V) time.Duration) MapOption {
	if f == nil {
		return ttlFunc{}
	}
	return ttlFunc{f}
}

type ttlFunc struct{ f any }

func (o ttlFunc) applyMap(s *kv.MapOptions) error {
	s.TTLFunc = o.f
	if o.f == nil {
		return errs.Invalidf("TTLFunc: function is nil")
	}
	return nil
}

// TagsFunc returns a [MapOption] that computes the tags of each value that is written or loaded through this
// map. Tag a value with the rows that it was built from, and [Cache.InvalidateTags] removes it when one of
// them changes:
//
//	imdgo.TagsFunc(func(_ string, o Order) []string { return []string{"customer/" + o.CustomerID} })
//
// Adding TagsFunc to a map hides its existing entries, sessions included, even under the same
// [SchemaVersion]: the map treats an entry that was written without TagsFunc as absent. Changing the tags
// that f returns needs a new SchemaVersion, because existing entries keep theirs.
//
// A write replaces the tags of its entry, and Update applies f to its new value. Increment tags a new entry
// with f(key, delta), and otherwise keeps the tags, as Expire and Persist do. Tags cannot be read back.
//
// An entry has at most 1,024 distinct tags of up to 64 KiB. A write returns [ErrInvalid] for an empty tag,
// and [ErrTooLarge] beyond those limits. GetOrLoad returns such a value without storing it, and logs the
// event load_store_failed.
//
// f runs on the writing node, and must be safe for concurrent use. If it panics, so does the caller. imdgo
// neither modifies nor retains its result. Opening the map returns ErrInvalid if f is nil, or if K and V are
// not the map's types.
func TagsFunc[K Key, V any](f func(K, V) []string) MapOption {
	if f == nil {
		return tagsFunc{}
	}
	return tagsFunc{f}
}

type tagsFunc struct{ f any }

func (o tagsFunc) applyMap(s *kv.MapOptions) error {
	s.TagsFunc = o.f
	if o.f == nil {
		return errs.Invalidf("TagsFunc: function is nil")
	}
	return nil
}

// Codec returns a [MapOption] that encodes parts of the map's values with the given functions. Use it for types
// that [OpenMap] rejects and that you cannot change. Such a part returns as unmarshal decodes it.
//
//	imdgo.Codec(proto.Marshal, proto.Unmarshal) // protobuf messages, at any depth
//	imdgo.Codec(json.Marshal, json.Unmarshal)   // the whole value
//
// T is a pointer or an interface. The codec applies to each outermost part of the value whose pointer is
// assignable to T, but not inside an any. If several codecs match a part, the first one wins. A struct that
// embeds an implementation of T does not match: the codec applies to the embedded field, and the other fields are
// kept. Opening the map returns [ErrInvalid] if the codec matches nothing, or if a function is nil.
//
// imdgo stores nil pointers itself, and passes unmarshal a pointer to a zero value, and a copy of the bytes that
// it may keep. Both functions must be safe for concurrent use. If marshal fails, the write returns ErrInvalid. If
// unmarshal fails or panics, Get misses and GetEntry returns [ErrMapMismatch]. In both cases, GetOrLoad returns
// the loaded value without caching it, and counts it in [Stats].LoadStoreErrors.
//
// encoding/json drops unexported fields and those tagged json:"-", such as password hashes or the extra fields of
// an oauth2.Token. It returns empty slices and maps with omitempty as nil, replaces invalid UTF-8, and in an any,
// turns numbers into float64 and structs into maps.
//
// The derived [SchemaVersion] records where a codec applies, and follows the fields of that part that are exported
// or have a tag, as in both of protobuf's APIs. It cannot tell two codecs apart, and does not look into an
// interface, such as a oneof. Set a new version when you change either.
func Codec[T any](marshal func(T) ([]byte, error), unmarshal func([]byte, T) error) MapOption {
	if marshal == nil || unmarshal == nil {
		return codec{}
	}
	return codec{
		Type:      reflect.TypeFor[T](),
		Marshal:   func(pointer any) ([]byte, error) { return marshal(pointer.(T)) },
		Unmarshal: func(data []byte, pointer any) error { return unmarshal(data, pointer.(T)) },
	}
}

type codec value.Codec

func (c codec) applyMap(s *kv.MapOptions) error {
	if c.Type == nil {
		return errs.Invalidf("Codec: function is nil")
	}
	s.Codecs = append(s.Codecs, value.Codec(c))
	return nil
}

// CopyOnRead returns a [MapOption] that gives every caller a value of its own, from every read and load, so that
// it may modify the value. Without it, the callers on a node share decoded values.
//
// Each read then decodes the value, and allocates its slices, maps and pointers.
func CopyOnRead() MapOption { return copyOnRead{} }

type copyOnRead struct{}

func (copyOnRead) applyMap(s *kv.MapOptions) error {
	s.CopyOnRead = true
	return nil
}

// WaitForAll returns a [MapOption] that makes each write through this map wait until all connected instances have
// applied it, so that a plain Get on any of them sees it. Use it for sessions and other entries that the next request
// may read on another instance. It covers Set, Delete, Update and all other writes, but neither loaded values nor the
// renewals of [MaxIdle].
//
// The wait adds up to two round trips. As in [Map.Invalidate], it lasts at most a second, ends when the context is
// done, and never fails the write. An instance that does not respond delays writes once, and is then skipped until it
// has caught up. Until then, it serves old values, unless you bound that with [MaxStaleness].
//
// Open the map with WaitForAll on every instance that writes it. [OpenPartitionedMap] returns [ErrInvalid] for this
// option.
func WaitForAll() MapOption { return waitForAll{} }

type waitForAll struct{}

func (waitForAll) applyMap(s *kv.MapOptions) error {
	s.WaitForAll = true
	return nil
}

// SchemaVersion is a [MapOption] that names the version of a map's value type. A program reads only values
// that were written with the same version.
//
// By default, the version is derived from the names and kinds of the type's fields, so a release that changes
// them starts with misses. That suits data that can be reloaded. For other data, such as sessions, set a
// version from the first release, and keep it while fields are only added or removed: unknown fields are then
// skipped, and missing ones are zero. Change it when a field is renamed or changes its meaning.
//
// The derived version cannot see into a type with its own marshaler, so set a version when such an encoding
// changes. Maps of any without a codec, and the management API, ignore versions.
//
// # Entries with another version
//
// For Get, GetMany, TTL, All, Snapshot and Watch, such an entry does not exist, and GetOrLoad loads.
// GetEntry, Update and Increment return [ErrMapMismatch]. The error names the stored version, even a derived
// one; open the map with that number to read those entries. All other writes act on the key, whatever it
// holds. The node reports the event and the problem schema_mismatch.
//
// While two releases run side by side, GetOrLoad leaves the other's entry in place, and keeps its own value
// on this node. So both get hits, and an invalidation from either reaches both. See docs/deploying.md.
type SchemaVersion uint32

func (v SchemaVersion) applyMap(s *kv.MapOptions) error {
	s.SchemaVersion = (*uint32)(&v)
	return nil
}

// MaxEntries is a [MapOption] that limits the number of entries in a map. It must be at least 1;
// MaxEntries(math.MaxInt) means no limit.
//
// A write to a full map evicts other entries of that map, or returns [ErrFull] under [NoEviction]. If the
// limit is lowered, the excess entries are evicted gradually.
type MaxEntries int

func (m MaxEntries) applyMap(s *kv.MapOptions) error {
	if m < 1 {
		return errs.Invalidf("MaxEntries(%d): must be at least 1", int(m))
	}
	limit := uint64(m)
	if m == math.MaxInt {
		limit = math.MaxInt64 // no limit, even if an int has 32 bits
	}
	s.Declare = append(s.Declare, command.Option{Field: command.FieldEntries, Value: limit})
	return nil
}

// MaxBytes is a [MapOption] that limits the total size of a map's entries, in bytes. An entry counts as its
// key, its encoded value, its tags, and an overhead that docs/design/limits.md gives. The limit must hold at least
// an empty entry; MaxBytes(math.MaxInt64) means no limit.
//
// MaxBytes works like [MaxEntries]. A map stays within both limits, and within the memory budget.
type MaxBytes int64

func (m MaxBytes) applyMap(s *kv.MapOptions) error {
	if minCost := store.Cost(0, 0); int64(m) < minCost {
		return errs.Invalidf("MaxBytes(%d): must be at least %d, the size of an empty entry", int64(m), minCost)
	}
	s.Declare = append(s.Declare, command.Option{Field: command.FieldBytes, Value: uint64(m)})
	return nil
}

// An EvictionPolicy is a [MapOption] that decides which of a map's entries are evicted first. The default,
// [S3FIFO], suits most maps.
//
// Expired entries are removed first. After that, the leader selects the victims, using the reads of all
// nodes. Maps compete for the memory budget, and one whose entries are evicted without being read yields to
// the others.
//
// Changing the policy of a large map briefly pauses writes.
type EvictionPolicy uint8

// The eviction policies.
const (
	// S3FIFO quickly evicts new entries that are not read again, and keeps those that are. It keeps
	// small entries longer than large ones. See Yang et al., "FIFO queues are all you need for cache
	// eviction", SOSP 2023.
	S3FIFO = EvictionPolicy(command.S3FIFO)
	// LRU evicts approximately the least recently read or written entry. It needs more memory per
	// entry than the other policies, so changing a map to LRU can evict entries.
	LRU = EvictionPolicy(command.LRU)
	// NoEviction never evicts. A write that does not fit returns [ErrFull].
	//
	// Use it, with a [TTL], for entries that are rarely read but must stay, such as idempotency keys.
	// Under the other policies, a map of such entries loses them much sooner than other maps do when
	// memory is short.
	NoEviction = EvictionPolicy(command.NoEviction)
)

func (p EvictionPolicy) applyMap(s *kv.MapOptions) error {
	if int(p) >= len(registry.PolicyNames) {
		return errs.Invalidf("EvictionPolicy(%d): unknown policy", uint8(p))
	}
	s.Declare = append(s.Declare, command.Option{Field: command.FieldPolicy, Value: uint64(p)})
	return nil
}

// String returns the name of the policy.
func (p EvictionPolicy) String() string {
	return registry.PolicyName(command.Policy(p))
}

// MarshalText implements [encoding.TextMarshaler], and returns the name of the policy.
func (p EvictionPolicy) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText implements [encoding.TextUnmarshaler]. It returns [ErrInvalid] for an unknown name.
func (p *EvictionPolicy) UnmarshalText(text []byte) error {
	i := slices.Index(registry.PolicyNames, string(text))
	if i < 0 {
		return errs.Invalidf("eviction policy %q: must be one of %q", text, registry.PolicyNames)
	}
	*p = EvictionPolicy(i)
	return nil
}

// MaxIdle is a [MapOption] that expires entries when they have not been used for the given duration d, which
// must be positive. Use it instead of a [TTL] for sessions that last while their user is active. On a node
// that reaches a leader, a use keeps the entry for at least d, and for at most 4/3 d plus the latency of a
// write.
//
// Successful writes and the hits of Get, GetMany, GetEntry, GetOrLoad and GetOrLoadMany count as uses. TTL,
// All, Snapshot, Watch, reads of the management API and reads that cannot decode the value do not.
//
// Reads renew entries in the background, with a few shared writes per d. A renewal cannot revive an expired
// entry, so a read after more than d may still hit, yet come too late to keep the entry.
//
// MaxIdle excludes TTL and [TTLFunc]: Expire, Persist and writes with a TTL return [ErrInvalid], and
// [WithDefaultTTL] does not apply. Open the map with the same MaxIdle on all nodes.
type MaxIdle time.Duration

func (d MaxIdle) applyMap(s *kv.MapOptions) error {
	s.Idle = time.Duration(d)
	if d <= 0 {
		return errs.Invalidf("MaxIdle(%v): must be positive", time.Duration(d))
	}
	s.Declare = append(s.Declare, command.Option{Field: command.FieldTTL, Value: uint64(kv.IdleTTL(s.Idle))})
	return nil
}

// RefreshAfter is a [MapOption] that reloads values in the background, so that the callers of a popular key
// do not wait for a load. If GetOrLoad or GetOrLoadMany finds a value that is older than roughly this
// duration, it returns the value immediately, and normally one node reloads it. The age counts from the last
// load or Set.
//
//	imdgo.OpenMap[string, Rate](cache, "rates", imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Minute))
//
// The duration must be positive, and the map needs a longer [TTL], or [TTLFunc] in place of a TTL.
//
// A refresh runs after its caller has returned, so no load of such a map, not even the first, sees the values
// of the caller's context. Put whatever the load needs, such as a tenant, into the key.
//
// A refresh removes the entry if the load function returns an error that matches [ErrNotFound], omits the key
// in GetOrLoadMany, or returns a value that is too large or that TTLFunc does not cache. It never overwrites
// or removes a newer value, and never resurrects a deleted entry.
//
// After any other error, or a panic, the entry stays until it expires, and the node logs the event
// refresh_failed. Later calls on that node try again, after a pause that grows to at most 30 s.
//
// If an invalidation may have been lost, GetOrLoad waits for the reload, as in any map. But if that fails, or
// takes half of the caller's time, the call returns the old value.
type RefreshAfter time.Duration

func (d RefreshAfter) applyMap(s *kv.MapOptions) error {
	s.RefreshAfter = time.Duration(d)
	if d <= 0 {
		return errs.Invalidf("RefreshAfter(%v): must be positive", time.Duration(d))
	}
	return nil
}

// mapOptions applies and checks options.
func mapOptions(opts []MapOption) (s kv.MapOptions) {
	for _, o := range opts {
		if o == nil {
			return kv.MapOptions{Err: errs.Invalidf("MapOption is nil")}
		}
		s.Err = o.applyMap(&s)
		if s.Err != nil {
			return s
		}
	}
	s.Err = s.Check()
	return s
}

func writeOptions(opts []WriteOption) (s kv.WriteOptions) {
	for i := 0; i < len(opts) && s.Err == nil; i++ {
		if opts[i] == nil {
			s.Err = errs.Invalidf("WriteOption is nil")
		} else {
			s = opts[i].applyWrite(s)
		}
	}
	return s
}

func readOptions(opts []ReadOption) kv.ReadOptions {
	if len(opts) == 0 {
		return kv.ReadOptions{}
	}
	var g node.Guarantee // escapes, so it is allocated only if there are options
	for _, o := range opts {
		if o == nil {
			return kv.ReadOptions{Err: errs.Invalidf("ReadOption is nil")}
		}
		if err := o.applyRead(&g); err != nil {
			return kv.ReadOptions{Err: err}
		}
	}
	return kv.ReadOptions{Guarantee: g, Explicit: true}
}
