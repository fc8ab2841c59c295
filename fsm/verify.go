package fsm

import (
	"maps"
	"math"
	"slices"

	"github.com/inelpandzic/imdgo/internal/store"
)

// Suppose that an operator runs Verify on a million entries. Hashing them takes up to a second, for which all writes
// would wait. So a [command.Checksum] operation hashes only the rest of the state, and opens a view. The view's entries
// are hashed while later log entries are applied.

// A Checksum is the state hash computed by a [command.Checksum] operation, with the index of the
// log entry that contained it. All nodes compute the same Hash for the same Index.
type Checksum struct{ Index, Hash uint64 }

// A ChecksumTask is the rest of the work for one operation. It calls pace regularly, and gives up if that fails. It
// must be run, in any goroutine, because it closes a view.
type ChecksumTask func(pace func() error)

// checksums tracks the operations. They are numbered, because the index starts over in a new cluster.
type checksums struct {
	started, finished uint64 // the number of the latest operation in each state
	latest            Checksum
	tasks             []ChecksumTask // owned by the goroutine that applies the log
}

// startChecksum applies a [command.Checksum]. The caller holds mu.
func (m *Machine) startChecksum() {
	all := slices.Collect(maps.Values(m.state.maps))
	h := m.state.startHash(all)
	view := m.Views.newView(m.Balancer, math.MaxInt64)
	for _, s := range all {
		view.add(s, nil)
	}
	m.checksums.started++
	number := m.checksums.started
	index := m.applyingIndex
	m.checksums.tasks = append(m.checksums.tasks, func(pace func() error) {
		defer view.Close()
		sum, err := hashView(h, view, pace)
		if err == nil { // otherwise it was canceled or the state was replaced, and Verify starts over
			m.finishChecksum(number, Checksum{index, sum})
		}
	})
}

// hashView completes h with the entries of a view that has the same maps.
func hashView(h stateHash, view *View, pace func() error) (sum uint64, err error) {
	unpaced := 0 // bytes
	sum = h.finish(func(i int, visit func(*store.Entry, *store.Value)) {
		if err != nil {
			return
		}
		err = view.maps[i].each(func(e *store.Entry, v *store.Value) error {
			visit(e, v)
			unpaced += int(e.HeapBytes()) + v.StoredBytes()
			if unpaced < maxReadBytes {
				return nil
			}
			unpaced = 0
			return pace()
		})
	})
	return sum, err
}

func (m *Machine) finishChecksum(number uint64, c Checksum) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if number > m.checksums.finished {
		m.checksums.finished = number
		m.checksums.latest = c
	}
}

// TakeChecksumTasks returns the tasks of the [command.Checksum] operations that have been applied. Only the goroutine
// that calls [Machine.Apply] may call it.
func (m *Machine) TakeChecksumTasks() []ChecksumTask {
	tasks := m.checksums.tasks
	m.checksums.tasks = nil
	return tasks
}

// Checksum returns the result of the most recent [command.Checksum] operation whose task has finished, or the zero
// value if there is none.
func (m *Machine) Checksum() Checksum {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.checksums.latest
}
