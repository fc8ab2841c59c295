package imdgo

import (
	"math"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/node"
)

// MapOption configures a map when it is opened: [TTL], [MaxIdle], [RefreshAfter], [MaxEntries],
// [MaxBytes], [EvictionPolicy], [Consistency] or [MaxStaleness].
type MapOption interface{ applyMap(*kv.MapOptions) error }

// WriteOption configures one write. The only WriteOption is [TTL].
type WriteOption interface {
	applyWrite(kv.WriteOptions) kv.WriteOptions
}

// ReadOption configures one read: a [Consistency], [MaxStaleness] or [After]. If one read has
// several options, all of them hold. They replace the default of the map.
type ReadOption interface{ applyRead(*node.Guarantee) error }

// TTL is the time that an entry lives. As an option of a write, it applies to the written entry. As
// an option of a map, it applies to every entry that is written without a TTL of its own. TTL(0)
// means no deadline, and overrides all defaults. A negative TTL is an error.
//
// The TTL of a map takes effect with the first write through the [Map] that OpenMap returned. Each
// process applies the map's TTL once, with its first write. The TTL that is applied last wins.
// Entries that exist keep their deadlines.
type TTL time.Duration

func (t TTL) applyWrite(s kv.WriteOptions) kv.WriteOptions {
	s.TTL, s.Err = command.TTL{Nanoseconds: int64(t), Explicit: true}, kv.CheckTTL(time.Duration(t))
	return s
}

func (t TTL) applyMap(s *kv.MapOptions) error {
	s.Declare = append(s.Declare, command.Option{Field: command.FieldTTL, Value: uint64(t)})
	s.HasTTL, s.MapTTL = true, time.Duration(t)
	return kv.CheckTTL(time.Duration(t))
}

// MaxEntries is the maximum number of entries in a map. Minimum: 1. If the map is full, a write
// evicts other entries of the map. If the map has the policy [NoEviction], the write returns
// ErrFull instead. MaxEntries(math.MaxInt) means no limit.
//
// The limit takes effect with the first write through the [Map] that OpenMap returned. Each process
// applies its limit once, with its first write. The limit that is applied last wins. If the map has
// more entries than the new limit, the cache evicts them in steps of a few thousand.
type MaxEntries int

func (m MaxEntries) applyMap(s *kv.MapOptions) error {
	if m < 1 {
		return errs.Invalidf("MaxEntries(%d): the minimum is 1", int(m))
	}
	limit := uint64(m)
	if m == math.MaxInt {
		limit = math.MaxInt64 // no limit, even if an int has 32 bits
	}
	s.Declare = append(s.Declare, command.Option{Field: command.FieldEntries, Value: limit})
	return nil
}

// MaxBytes is the maximum size of a map's entries in bytes. The size of an entry is the size of its
// key and value, plus about 160 bytes. MaxBytes works like [MaxEntries]. A map must stay within
// both limits, and within the memory budget.
type MaxBytes int64

func (m MaxBytes) applyMap(s *kv.MapOptions) error {
	if least := fsm.Cost(0, 0); int64(m) < least {
		return errs.Invalidf("MaxBytes(%d): one entry takes at least %d bytes", int64(m), least)
	}
	s.Declare = append(s.Declare, command.Option{Field: command.FieldBytes, Value: uint64(m)})
	return nil
}

// EvictionPolicy decides which entries of a map are evicted first. Default: [S3FIFO]. Pass the
// policy to [OpenMap]. It takes effect with the first write through the returned [Map]. A map has
// one policy for the whole cluster. Each process overwrites the policy when it first writes to the
// map.
//
// The leader selects the entries. The other nodes tell the leader which entries were read there.
// Expired entries go first. If the memory budget is used up, the policy of each map proposes a
// candidate, and the cache evicts the candidate with the oldest write.
//
// A change of the policy of a large map delays writes once, by some tenths of a second per million
// entries.
type EvictionPolicy uint8

// The policies.
const (
	// S3FIFO first evicts new entries that are hardly read. It keeps entries that are read again.
	// (Yang et al.: FIFO queues are all you need for cache eviction. SOSP 2023.)
	S3FIFO = EvictionPolicy(command.S3FIFO)
	// LRU evicts the entry that has not been read or written for the longest time, approximately.
	// LRU needs about 100 bytes more per entry than S3FIFO. The memory budget does not include
	// them.
	LRU = EvictionPolicy(command.LRU)
	// NoEviction evicts nothing. If a write finds no room, it returns ErrFull.
	NoEviction = EvictionPolicy(command.NoEviction)
)

func (p EvictionPolicy) applyMap(s *kv.MapOptions) error {
	if !command.Policy(p).Valid() {
		return errs.Invalidf("EvictionPolicy(%d): there is no such policy", uint8(p))
	}
	s.Declare = append(s.Declare, command.Option{Field: command.FieldPolicy, Value: uint64(p)})
	return nil
}

// String returns the name of the policy.
func (p EvictionPolicy) String() string {
	return kv.PolicyName(command.Policy(p))
}

// MarshalText returns the name of the policy, for example for JSON.
func (p EvictionPolicy) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText reads a name that MarshalText has written.
func (p *EvictionPolicy) UnmarshalText(text []byte) error {
	i := slices.Index(kv.PolicyNames, string(text))
	if i < 0 {
		return errs.Invalidf("eviction policy %q: it must be one of %q", text, kv.PolicyNames)
	}
	*p = EvictionPolicy(i)
	return nil
}

// MaxIdle is a [MapOption]. An entry that nobody uses for this time is gone. To keep an entry,
// use it again within three quarters of this time, on a node that reaches the leader. Get, GetMany,
// Read, GetOrLoad, GetOrLoadMany and writes are uses, on every node. TTL, All, Snapshot, Watch and
// the management API are not. Minimum: more than 0.
//
// If a read finds that less than three quarters of the time are left, the node renews the deadline
// in the background, and the read does not wait. So an entry costs one write per quarter of the
// time. The renewal takes as long as any write, so a read in the last moment may come too late.
//
// Such a map has no [TTL]: a write with a TTL, Expire and Persist return ErrInvalid, and
// [WithDefaultTTL] does not count for the map. Open the map with the same MaxIdle on all nodes.
type MaxIdle time.Duration

func (d MaxIdle) applyMap(s *kv.MapOptions) error {
	if s.Idle = time.Duration(d); d <= 0 {
		return errs.Invalidf("MaxIdle(%v): it must be positive", time.Duration(d))
	}
	s.Declare = append(s.Declare, command.Option{Field: command.FieldTTL, Value: uint64(d)})
	return nil
}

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

func (d RefreshAfter) applyMap(s *kv.MapOptions) error {
	if s.RefreshAfter = time.Duration(d); d <= 0 {
		return errs.Invalidf("RefreshAfter(%v): it must be positive", time.Duration(d))
	}
	return nil
}

// mapOptions applies and checks options.
func mapOptions(opts []MapOption) (s kv.MapOptions) {
	for _, o := range opts {
		if o == nil {
			return kv.MapOptions{Err: errs.Invalidf("a nil MapOption")}
		}
		if s.Err = o.applyMap(&s); s.Err != nil {
			return s
		}
	}
	s.Err = s.Check()
	return s
}

func writeOptions(opts []WriteOption) (s kv.WriteOptions) {
	for i := 0; i < len(opts) && s.Err == nil; i++ {
		if opts[i] == nil {
			s.Err = errs.Invalidf("a nil WriteOption")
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
			return kv.ReadOptions{Err: errs.Invalidf("a nil ReadOption")}
		}
		if err := o.applyRead(&g); err != nil {
			return kv.ReadOptions{Err: err}
		}
	}
	return kv.ReadOptions{Guarantee: g, Explicit: true}
}
