package memory

import (
	"sync"
	"sync/atomic"
)

// A Cache holds node-local data that can be dropped at any time.
type Cache interface {
	// SetLimit limits the size of the cache in bytes, and drops what exceeds it.
	SetLimit(bytes int64)
	// Used returns the size of the cache in bytes.
	Used() int64
}

// Local accounts for node-local data, which is the data that is not replicated. Data that must be kept, such as
// pending invalidations, reserves its memory, and a [Cache] gets the rest. Local is safe for concurrent use.
type Local struct {
	cache Cache

	mu       sync.Mutex
	reserved int64
	limit    atomic.Int64 // written with mu held

	lowered  atomic.Bool              // the limit has fallen since the last call of Shrink
	onShrink atomic.Pointer[[]func()] // written with mu held
}

// NewLocal returns an account with a limit of 0.
func NewLocal(cache Cache) *Local { return &Local{cache: cache} }

// Limit returns the bytes that the reservations and the cache may currently take together. It takes no lock.
func (l *Local) Limit() int64 { return l.limit.Load() }

// Used returns the bytes that the reservations and the cache take together.
func (l *Local) Used() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.reserved + l.cache.Used()
}

// Reserve takes bytes from the cache. A negative number releases them. The caller must keep its reservations
// within a fraction of [Local.Limit]; see [Local.OnShrink].
func (l *Local) Reserve(bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reserved += bytes
	l.limitCache()
}

// SetLimit sets the limit, and shrinks the cache to fit. The caller must then release its locks, and call
// [Local.Shrink].
func (l *Local) SetLimit(bytes int64) {
	if l.limit.Load() == bytes {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	previous := l.limit.Swap(bytes)
	l.limitCache()
	if bytes < previous {
		l.lowered.Store(true)
	}
}

func (l *Local) limitCache() { l.cache.SetLimit(max(l.limit.Load()-l.reserved, 0)) }

// OnShrink registers f to release reservations after the limit has fallen. It usually runs on the goroutine that
// applies the log, without the state machine's mutex, so f must not wait for a log entry.
func (l *Local) OnShrink(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := []func(){f}
	if others := l.onShrink.Load(); others != nil {
		all = append(all, *others...)
	}
	l.onShrink.Store(&all)
}

// Shrink calls the functions that were passed to [Local.OnShrink], if the limit has fallen since it last did.
func (l *Local) Shrink() {
	all := l.onShrink.Load()
	if all == nil {
		return
	}
	lowered := l.lowered.Swap(false)
	if lowered {
		for _, f := range *all {
			f()
		}
	}
}
