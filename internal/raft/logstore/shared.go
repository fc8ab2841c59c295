package logstore

import (
	"sync"
	"unsafe"
	"weak"

	"github.com/hashicorp/raft"
)

// minSharedSize is the size in bytes from which the readers of an entry on disk share its data.
const minSharedSize = 16 << 10

// sharedEntries lets the readers of a large entry share one copy of its data. Raft reads each entry once per
// follower, and holds it until that follower has responded. The references are weak, so the data takes no
// memory once its last reader is done.
type sharedEntries struct {
	mu      sync.Mutex // held during a read, so that concurrent readers wait for the first
	entries map[uint64]sharedEntry
}

type sharedEntry struct {
	log  raft.Log           // without its data
	data weak.Pointer[byte] // the first byte of the data
	size int
}

// get fills in log with the entry at index. Unless the entry's data is still in memory, it calls read to do so.
func (s *sharedEntries) get(index uint64, log *raft.Log, read func() error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[index]
	if data := e.data.Value(); data != nil {
		*log = e.log
		log.Data = unsafe.Slice(data, e.size)
		return nil
	}
	if err := read(); err != nil || len(log.Data) == 0 {
		return err
	}
	e = sharedEntry{log: *log, data: weak.Make(&log.Data[0]), size: len(log.Data)}
	e.log.Data = nil
	if s.entries == nil {
		s.entries = make(map[uint64]sharedEntry)
	}
	s.entries[index] = e
	return nil
}

// reset forgets all entries. It must be called after a deletion, before other entries can reuse the indexes.
func (s *sharedEntries) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries = nil
}
