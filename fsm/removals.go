package fsm

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
)

// removalSlots is the number of slots in removals, which take 32 KB. With 5,000 removals per second
// and writes of 2 ms, about one store in 400 collides with another key's removal, and is retried.
const removalSlots = 4096

// removals remembers when keys without an entry were last changed. SetManyIfUnchanged needs it.
//
// Each slot has the latest version of all keys that share the slot. So a key may seem to have
// changed later than it has. The store then fails, and the loader consults the [tracker]. For
// a deletion, the version is that of the deletion. For an expired or evicted entry, it is that of
// the entry: the value was right until then. For Clear and Drop, the name of the map is the key.
//
// The slots are a part of the replicated state.
type removals struct {
	slots []uint64 // nil until a key is removed: many groups have no entries
	// founded is the version at which the cluster began. The removals of a former cluster are lost,
	// so a value that was found in that cluster counts as removed.
	founded uint64
}

// wholeMap stands for the hash of a key if all entries of a map were removed.
const wholeMap = 0

func nameHash[B string | []byte](name B) uint64 { return xxhash.Sum64([]byte(name)) }

func (r *removals) add(name, key, version uint64) {
	if r.slots == nil {
		r.slots = make([]uint64, removalSlots)
	}
	slot := &r.slots[(name^key)%removalSlots]
	*slot = max(*slot, version)
}

// last returns the latest removal of a key or of its whole map.
func (r *removals) last(name, key uint64) uint64 {
	if r.slots == nil {
		return 0
	}
	return max(r.slots[(name^key)%removalSlots], r.slots[(name^wholeMap)%removalSlots])
}

func (r *removals) restore(record []byte) {
	r.slots = make([]uint64, removalSlots)
	for i := range r.slots {
		r.slots[i] = binary.BigEndian.Uint64(record[8*i:])
	}
	r.founded = binary.BigEndian.Uint64(record[8*removalSlots:])
}
