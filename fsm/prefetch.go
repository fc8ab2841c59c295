package fsm

import (
	"reflect"
	"unsafe"

	cmap "github.com/orcaman/concurrent-map/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

const (
	// minPrefetchEntries is the size of a state that does not fit into the processor's cache.
	minPrefetchEntries = 1 << 17
	// prefetchStep is the number of operations whose entries are read together.
	prefetchStep = 32
)

// prefetcher reads the entries that the next operations will write, and changes nothing.
//
// In a large map, a write waits for memory several times in a row: for the index, the entry and the
// key. The reads for different keys do not depend on each other, so the processor does many at a
// time if they are close together in the program.
type prefetcher struct {
	ops  command.Ops // runs ahead of the operations that are applied
	left int         // the operations that have been prefetched, and not applied
	sum  uint32      // of the bytes read, so that the compiler keeps the reads
}

// prefetch returns the prefetcher for the operations of a part.
func (m *Machine) prefetch(p *command.Batch) prefetcher {
	if m.entries < minPrefetchEntries || p.Count == 1 || !shardsAreReadable {
		return prefetcher{left: p.Count}
	}
	return prefetcher{ops: command.ReadOps(p.Ops)}
}

// next is called before each operation.
func (f *prefetcher) next(m *Machine) {
	if f.left == 0 {
		f.read(m)
	}
	f.left--
}

func (f *prefetcher) read(m *Machine) {
	var (
		hashes  [prefetchStep]uint64
		shards  [prefetchStep]map[uint64]*Entry
		entries [prefetchStep]*Entry
		op      command.Op
	)
	for ; f.left < prefetchStep && f.ops.Next(&op); f.left++ {
		if t := m.tables[string(op.Map)]; t != nil && op.Key != nil {
			if s := t.state.Load(); s != nil {
				hashes[f.left] = s.index.hash(alias(op.Key))
				shards[f.left] = s.index.shard(hashes[f.left])
			}
		}
	}
	for i := range f.left {
		entries[i] = shards[i][hashes[i]]
	}
	for _, e := range entries[:f.left] {
		if e != nil && e.keyLength > 0 {
			f.sum += uint32(e.Key()[0])
		}
	}
}

// shard returns the part of the index for a hash, without the lock of concurrent-map. A lock would
// make the processor finish one lookup before it begins the next. The caller holds the
// machine's mutex, so the index does not change.
func (x *index) shard(hash uint64) map[uint64]*Entry {
	return *(*map[uint64]*Entry)(unsafe.Pointer(x.maps.Load().current.GetShard(hash)))
}

// shardsAreReadable is true if a shard of concurrent-map begins with its map. The user's program
// may choose another version of that package.
var shardsAreReadable = reflect.TypeFor[cmap.ConcurrentMapShared[uint64, *Entry]]().Field(0).Type ==
	reflect.TypeFor[map[uint64]*Entry]()
