// Package logstore implements Raft's log store and stable store.
//
// [Ring] keeps the log in memory, and [Durable] keeps the log and the stable values on disk. Both track the
// log's size in bytes so that it can be limited. Raft itself only counts entries, and ten thousand entries
// can take gigabytes.
package logstore

import (
	"fmt"
	"sync"

	"github.com/hashicorp/raft"
)

const (
	// entryOverhead is the approximate memory used by a log entry, excluding its data. An element of
	// Ring.slots takes 96 bytes, and there are one to two per entry, or up to eight after a deletion.
	entryOverhead = 176
	// minSlots is the smallest number of slots in a Ring.
	minSlots = 16
)

// Ring is an in-memory raft.LogStore. It copies each raft.Log, because Raft embeds the original in a future,
// and a pointer to it would keep the whole future and its response alive. The entry's data is shared, not
// copied.
type Ring struct {
	mu          sync.RWMutex
	slots       []raft.Log // the length is a power of two; entry i is in slot i modulo the length
	first, last uint64     // indexes of the oldest and newest entries; 0 if the log is empty
	bytes       int64      // total Size of the entries
	pin         uint64     // DeleteRange keeps the entries at and above pin; 0 if unpinned
	limit       int64      // size in bytes above which onFull is called
	onFull      func()
}

// NewRing returns an empty log. onFull is called after an append that leaves the log larger than limit
// bytes. The log is locked, so onFull must not call its methods.
func NewRing(limit int64, onFull func()) *Ring {
	return &Ring{slots: make([]raft.Log, minSlots), limit: limit, onFull: onFull}
}

// SetLimit sets the size above which onFull is called.
func (r *Ring) SetLimit(bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.limit = bytes
}

// Pin makes DeleteRange keep the entries at and above index until Unpin is called. It replaces any previous
// pin.
func (r *Ring) Pin(index uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pin = index
}

// Unpin removes the pin.
func (r *Ring) Unpin() { r.Pin(0) }

// TailLen returns how many of the newest entries fit in the given number of bytes, but at least 1.
func (r *Ring) TailLen(bytes int64) uint64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	n := uint64(0)
	total := int64(0)
	for i := r.last; i != 0 && i >= r.first; i-- {
		total += Size(r.slot(i))
		if total > bytes {
			break
		}
		n++
	}
	return max(n, 1)
}

// FirstIndex returns the index of the oldest entry, or 0 if the log is empty.
func (r *Ring) FirstIndex() (uint64, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.first, nil
}

// LastIndex returns the index of the newest entry, or 0 if the log is empty.
func (r *Ring) LastIndex() (uint64, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.last, nil
}

// Bytes returns the size of all entries.
func (r *Ring) Bytes() int64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.bytes
}

// IsMonotonic reports that the log permits no gaps, which makes Raft delete all entries after it restores a
// snapshot.
func (r *Ring) IsMonotonic() bool { return true }

// GetLog copies the entry at index to log. It returns raft.ErrLogNotFound if there is none.
func (r *Ring) GetLog(index uint64, log *raft.Log) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if index == 0 || index < r.first || index > r.last {
		return raft.ErrLogNotFound
	}
	*log = *r.slot(index)
	return nil
}

// StoreLog appends an entry.
func (r *Ring) StoreLog(log *raft.Log) error { return r.StoreLogs([]*raft.Log{log}) }

// StoreLogs appends entries, which must follow the last one.
func (r *Ring) StoreLogs(logs []*raft.Log) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, log := range logs {
		if r.last != 0 && log.Index != r.last+1 {
			return fmt.Errorf("storing log entry %d: does not follow last entry %d", log.Index, r.last)
		}
		if r.last == 0 {
			r.first = log.Index
		}
		r.resize(log.Index - r.first + 1)
		r.last = log.Index
		*r.slot(log.Index) = *log
		r.bytes += Size(log)
	}
	if r.bytes > r.limit {
		r.onFull()
	}
	return nil
}

// DeleteRange deletes the entries from lowest to highest, inclusive. The range must include the first or
// the last entry: Raft deletes a prefix after a snapshot, and a suffix that conflicts with a new leader's
// log. Pinned entries are kept unless the range extends to the last entry.
func (r *Ring) DeleteRange(lowest, highest uint64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	lowest = max(lowest, r.first)
	highest = min(highest, r.last)
	if r.pin != 0 && lowest == r.first && highest < r.last {
		highest = min(highest, r.pin-1)
	}
	if r.last == 0 || lowest > highest {
		return nil
	}
	if lowest != r.first && highest != r.last {
		return gapError(lowest, highest, r.first, r.last)
	}
	for i := lowest; i <= highest; i++ {
		r.bytes -= Size(r.slot(i))
		*r.slot(i) = raft.Log{}
	}
	switch {
	case lowest == r.first && highest == r.last:
		r.first = 0
		r.last = 0
	case lowest == r.first:
		r.first = highest + 1
	default:
		r.last = lowest - 1
	}
	r.resize(r.last - r.first + 1)
	return nil
}

func (r *Ring) slot(index uint64) *raft.Log { return &r.slots[index&uint64(len(r.slots)-1)] }

// resize sizes the ring for n entries. It doubles the ring while it is too small, and halves it while at
// most an eighth is in use.
func (r *Ring) resize(n uint64) {
	length := uint64(len(r.slots))
	for length < n {
		length *= 2
	}
	for length > minSlots && n <= length/8 {
		length /= 2
	}
	if length == uint64(len(r.slots)) {
		return
	}
	slots := make([]raft.Log, length)
	if r.last != 0 {
		for i := r.first; i <= r.last; i++ {
			slots[i&(length-1)] = *r.slot(i)
		}
	}
	r.slots = slots
}

// Size returns the memory used by a log entry. It counts buffer capacity rather than length, because the
// buffer of a batch of writes has spare capacity, and that of a single small write is mostly empty.
func Size(log *raft.Log) int64 {
	return int64(cap(log.Data)+cap(log.Extensions)) + entryOverhead
}

// Close does nothing.
func (r *Ring) Close() error { return nil }
