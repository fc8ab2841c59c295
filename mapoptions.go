package imdgo

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/node"
)

// MapOption configures a map when it is opened: [TTL], [MaxIdle], [RefreshAfter], [MaxEntries],
// [MaxBytes], [EvictionPolicy], [Consistency] or [MaxStaleness].
type MapOption interface{ applyMap(*mapSettings) error }

// WriteOption configures one write. The only WriteOption is [TTL].
type WriteOption interface{ applyWrite(*writeSettings) error }

// ReadOption configures one read: a [Consistency], [MaxStaleness] or [After]. If one read has
// several options, all of them hold. They replace the default of the map.
type ReadOption interface{ applyRead(*readSettings) error }

type mapSettings struct {
	declare []command.Option
	read    readSettings // the default of Map.GetEntry
	hasTTL  bool
	times
}

// times are the options of a map about the age of its entries. 0: the map has no such option.
type times struct{ mapTTL, idle, refreshAfter time.Duration }

// newMapSettings applies and checks options.
func newMapSettings(opts []MapOption) (s mapSettings, err error) {
	for _, o := range opts {
		if o == nil {
			return s, invalid("a nil MapOption")
		}
		if err := o.applyMap(&s); err != nil {
			return s, err
		}
	}
	if s.idle != 0 && s.hasTTL {
		return s, errIdle
	}
	if s.refreshAfter != 0 && s.mapTTL <= s.refreshAfter {
		return s, invalid("RefreshAfter(%v) with TTL(%v): the map needs a longer TTL", s.refreshAfter, s.mapTTL)
	}
	return s, nil
}

type writeSettings struct{ ttl command.TTL }

type readSettings = node.Guarantee

// TTL is the time that an entry lives. As an option of a write, it applies to the written entry. As
// an option of a map, it applies to every entry that is written without a TTL of its own. TTL(0)
// means no deadline, and overrides all defaults. A negative TTL is an error.
//
// The TTL of a map takes effect with the first write through the [Map] that OpenMap returned. Each
// process applies the map's TTL once, with its first write. The TTL that is applied last wins.
// Entries that exist keep their deadlines.
type TTL time.Duration

func (t TTL) check() error {
	if t < 0 {
		return invalid("TTL %v: it must not be negative", time.Duration(t))
	}
	return nil
}

func (t TTL) applyWrite(s *writeSettings) error {
	s.ttl = command.TTL{Nanoseconds: int64(t), Explicit: true}
	return t.check()
}

func (t TTL) applyMap(s *mapSettings) error {
	s.declare = append(s.declare, command.Option{Field: command.FieldTTL, Value: uint64(t)})
	s.hasTTL, s.mapTTL = true, time.Duration(t)
	return t.check()
}

// MaxEntries is the maximum number of entries in a map. Minimum: 1. If the map is full, a write
// evicts other entries of the map. If the map has the policy [NoEviction], the write returns
// ErrFull instead. MaxEntries(math.MaxInt) means no limit.
//
// The limit takes effect with the first write through the [Map] that OpenMap returned. Each process
// applies its limit once, with its first write. The limit that is applied last wins. If the map has
// more entries than the new limit, the cache evicts them in steps of a few thousand.
type MaxEntries int

func (m MaxEntries) applyMap(s *mapSettings) error {
	if m < 1 {
		return invalid("MaxEntries(%d): the minimum is 1", int(m))
	}
	limit := uint64(m)
	if m == math.MaxInt {
		limit = math.MaxInt64 // no limit, even if an int has 32 bits
	}
	s.declare = append(s.declare, command.Option{Field: command.FieldEntries, Value: limit})
	return nil
}

// MaxBytes is the maximum size of a map's entries in bytes. The size of an entry is the size of its
// key and value, plus about 160 bytes. MaxBytes works like [MaxEntries]. A map must stay within
// both limits, and within the memory budget.
type MaxBytes int64

func (m MaxBytes) applyMap(s *mapSettings) error {
	if least := fsm.Cost(0, 0); int64(m) < least {
		return invalid("MaxBytes(%d): one entry takes at least %d bytes", int64(m), least)
	}
	s.declare = append(s.declare, command.Option{Field: command.FieldBytes, Value: uint64(m)})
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

func (p EvictionPolicy) applyMap(s *mapSettings) error {
	if !command.Policy(p).Valid() {
		return invalid("EvictionPolicy(%d): there is no such policy", uint8(p))
	}
	s.declare = append(s.declare, command.Option{Field: command.FieldPolicy, Value: uint64(p)})
	return nil
}

var policyNames = []string{S3FIFO: "S3FIFO", LRU: "LRU", NoEviction: "NoEviction"}

// String returns the name of the policy.
func (p EvictionPolicy) String() string {
	if int(p) < len(policyNames) {
		return policyNames[p]
	}
	return fmt.Sprintf("EvictionPolicy(%d)", uint8(p))
}

// MarshalText returns the name of the policy, for example for JSON.
func (p EvictionPolicy) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText reads a name that MarshalText has written.
func (p *EvictionPolicy) UnmarshalText(text []byte) error {
	i := slices.Index(policyNames, string(text))
	if i < 0 {
		return invalid("eviction policy %q: it must be one of %q", text, policyNames)
	}
	*p = EvictionPolicy(i)
	return nil
}
