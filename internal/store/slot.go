package store

const (
	// chunkSize is the number of entries in a full chunk, which then takes 512 bytes. A larger chunk would
	// waste memory, because Go's allocator adds a header to larger objects that contain pointers.
	chunkSize = 64
	// chunkStep is the number of entries by which a slot with a single chunk grows and shrinks.
	chunkStep = 8
)

// A slot holds entries with similar expiry times. Each entry stores its index in the slot. The expiry index
// contains no empty slots.
//
// An unsorted slot accepts entries in any order, and a removal moves the last entry into the gap. When the
// slot becomes due, the expiry index replaces it with a sorted one. A sorted slot accepts no more entries
// and is in descending order, so its earliest entry is last. A removal from its middle leaves a nil.
//
// Entries are stored in chunks, of which only the last grows, because a slot may hold anything from about
// 16 entries to thousands.
type slot struct {
	start      int64     // start of the slot's time interval; its key in expiryIndex.unsorted
	first      expiryKey // lower bound on the entries' expiry keys; exact if the slot is sorted
	sorted     bool
	id         uint32 // index in expiryIndex.slotsByID
	heapPos    int32  // 1-based position in expiryIndex.slots
	fullChunks []*[chunkSize]*Entry
	tail       []*Entry // the last chunk, which follows fullChunks; may be empty (see pop)
}

// Before implements [HeapItem].
func (s *slot) Before(other *slot) bool { return s.first.before(other.first) }

// HeapIndex implements [HeapItem].
func (s *slot) HeapIndex() *int32 { return &s.heapPos }

func (s *slot) size() int { return len(s.fullChunks)*chunkSize + len(s.tail) }

// at returns the address of entry i.
func (s *slot) at(i int) **Entry {
	if chunk := i / chunkSize; chunk < len(s.fullChunks) {
		return &s.fullChunks[chunk][i%chunkSize]
	}
	return &s.tail[i%chunkSize]
}

func (s *slot) add(e *Entry) {
	if len(s.tail) == chunkSize {
		s.fullChunks = append(s.fullChunks, (*[chunkSize]*Entry)(s.tail))
		s.tail = make([]*Entry, 0, chunkSize)
	}
	if n := len(s.tail); n == cap(s.tail) {
		s.resize(n + max(1, min(n, chunkStep)))
	}
	e.slotID = s.id
	e.slotIndex = uint32(s.size())
	s.tail = append(s.tail, e)
}

// last returns the last entry. If the slot is sorted, that is the earliest one.
func (s *slot) last() *Entry { return *s.at(s.size() - 1) }

func (s *slot) remove(e *Entry) {
	if s.sorted {
		*s.at(int(e.slotIndex)) = nil
		for s.size() > 0 && s.last() == nil {
			s.pop()
		}
	} else {
		moved := s.pop()
		if moved != e {
			*s.at(int(e.slotIndex)) = moved
			moved.slotIndex = e.slotIndex
		}
	}
	e.slotID = 0
	e.slotIndex = 0
}

// pop removes the last entry. An emptied chunk is freed by the next call, so that a repeated add
// and remove does not allocate a chunk each time.
func (s *slot) pop() *Entry {
	if len(s.tail) == 0 {
		end := len(s.fullChunks) - 1
		s.tail = s.fullChunks[end][:]
		s.fullChunks[end] = nil
		s.fullChunks = s.fullChunks[:end]
	}
	end := len(s.tail) - 1
	e := s.tail[end]
	s.tail[end] = nil
	s.tail = s.tail[:end]
	if spare := cap(s.tail) - end; len(s.fullChunks) == 0 && spare >= 2*chunkStep {
		s.resize(end + chunkStep)
	}
	return e
}

// resize changes the capacity of the last chunk.
func (s *slot) resize(capacity int) { s.tail = append(make([]*Entry, 0, capacity), s.tail...) }
