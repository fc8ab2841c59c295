package invalidation

import "sync"

// An rwMutex is a reader/writer lock for many writers in a process that is short of CPU time.
//
// A [sync.RWMutex] hands the lock to the readers that have waited, so the next writer waits until all of them have been
// scheduled. Meanwhile more readers block, and only one writer passes per turn of the scheduler. Invalidations then
// queue up without limit. Here, a reader that has to wait does so like a writer, and holds nothing until it runs.
type rwMutex struct {
	exclusive sync.Mutex   // held by a writer, or by a reader that has met one
	shared    sync.RWMutex // no reader ever waits for it
}

func (m *rwMutex) Lock() {
	m.exclusive.Lock()
	m.shared.Lock()
}

func (m *rwMutex) Unlock() {
	m.shared.Unlock()
	m.exclusive.Unlock()
}

// RLock excludes writers until the caller unlocks the result.
func (m *rwMutex) RLock() sync.Locker {
	if m.shared.TryRLock() {
		return m.shared.RLocker()
	}
	m.exclusive.Lock()
	return &m.exclusive
}
