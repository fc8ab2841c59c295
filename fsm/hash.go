package fsm

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/store"
)

// Hash returns the last applied log index and a hash of the entire state. Replicas at the same
// index return the same hash. It visits every entry, at about 0.2 µs each, and blocks
// [Machine.Apply] while it runs.
//
// The hash covers entries with their versions, tags and expiry times, options, registrations, request results,
// removals, the memory limit and the clock. Sets are hashed by summing the hashes of their
// elements, because iteration order differs between Go maps and after a restore. This detects
// accidental divergence but not deliberate tampering; see Bellare and Micciancio, "A New Paradigm
// for Collision-free Hashing", 1997.
func (m *Machine) Hash() (index, hash uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.index, m.state.hash()
}

// A Checksum is the state hash computed by a [command.Checksum] operation, with the index of the
// log entry that contained it. All nodes compute the same Hash for the same Index.
type Checksum struct{ Index, Hash uint64 }

// Checksum returns the result of the most recent [command.Checksum] operation, or the zero value if
// there was none.
func (m *Machine) Checksum() Checksum {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.checksum
}

// hash returns a digest of the whole state.
func (st *state) hash() uint64 {
	d := newDigest()
	d.writeNumbers(st.version, uint64(st.clock), uint64(st.wallTime), uint64(st.limit), uint64(st.protocolVersion))
	d.writeNumbers(st.hashMaps(), st.hashOrigins(), st.hashRegistry(), uint64(st.budget.Bytes))
	d.writeNumbers(uint64(st.budget.Limit), uint64(st.budget.PinnedLimit))
	d.writeString(st.budget.Member)
	_, _ = d.Write(st.removals.record())
	if st.tagHistory.latest != 0 {
		_, _ = d.Write(st.tagHistory.record())
	}
	return d.Sum64()
}

func (st *state) hashMaps() (sum uint64) {
	for name, s := range st.maps {
		d := newDigest()
		d.writeString(name)
		d.writeNumbers(uint64(s.encoding))
		d.writeNumbers(uint64(s.mapType), uint64(s.ttl.nanoseconds), boolToBit(s.declared), boolToBit(s.ttl.declared),
			uint64(s.limits.entries), uint64(s.limits.bytes), uint64(s.limits.policy), s.hashEntries())
		sum += d.Sum64()
	}
	return sum
}

func (s *mapContents) hashEntries() (sum uint64) {
	d := newDigest()
	s.entries.Each(func(e *store.Entry) {
		v := e.Value()
		d.Reset()
		d.writeNumbers(v.Version(), uint64(v.Expiry()), uint64(v.Format()), uint64(v.Birth()))
		d.writeString(e.Key())
		_, _ = d.Write(v.Bytes()) // a Digest never fails
		_, _ = d.Write(v.Tags())
		sum += d.Sum64()
	})
	return sum
}

func (st *state) hashOrigins() (sum uint64) {
	clock := st.clock
	for id, o := range st.origins {
		if o.expired(clock) {
			continue
		}
		d := newDigest()
		d.writeNumbers(id, o.firstPending, uint64(o.maxNotAfter))
		rows := newDigest()
		var rowSum uint64
		o.eachLiveRow(clock, func(r row) {
			rows.Reset()
			rows.writeNumbers(r.sequence, uint64(r.notAfter), uint64(r.result.Code), r.result.Version)
			rowSum += rows.Sum64()
		})
		d.writeNumbers(rowSum)
		sum += d.Sum64()
	}
	return sum
}

// digest hashes a sequence of numbers and strings. Strings are length-prefixed, so the input is
// unambiguous.
type digest struct{ xxhash.Digest }

func newDigest() *digest {
	d := new(digest)
	d.Reset()
	return d
}

func (d *digest) writeNumbers(numbers ...uint64) {
	var b [8]byte
	for _, n := range numbers {
		binary.LittleEndian.PutUint64(b[:], n)
		_, _ = d.Write(b[:])
	}
}

func (d *digest) writeString(s string) {
	d.writeNumbers(uint64(len(s)))
	_, _ = d.WriteString(s)
}
