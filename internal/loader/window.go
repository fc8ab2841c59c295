package loader

import (
	"container/list"
	"context"
	"sync"
	"time"
)

const (
	// A window is as large as it must be to carry windowRate bytes per second, but between minWindow and maxWindow
	// bytes. A write-back takes up to three round trips, in each of which the leader commits at most 256 KiB.
	windowRate = 5 << 20
	minWindow  = 128 << 10
	maxWindow  = 768 << 10
	// A write-back is skipped after it has waited for room for minWindowWait plus windowWaitRounds times the latency,
	// since a burst takes longer over a distance. It never waits for longer than maxWindowWait.
	minWindowWait    = 3 * time.Second
	maxWindowWait    = 15 * time.Second
	windowWaitRounds = 64
	// maxWindowUse is how long a write-back to a partition counts against its window. Otherwise one unavailable
	// partition would block all others until its write-backs time out.
	maxWindowUse = 3 * time.Second
)

// A window limits the loaded values that this node has in flight, so that its other writes do not queue behind them
// on its own link. It serves the newest store first. The zero value is an empty window.
type window struct {
	mu       sync.Mutex
	inFlight int       // bytes; at least size() while any write-back waits
	waiting  list.List // of *windowWaiter, oldest first
	// latency is the shortest duration of a write-back since the window was last empty, so it excludes the queues that
	// the window itself causes.
	latency time.Duration
	// measured is true once a write-back has succeeded since the window was last empty. observe sets it, and release
	// clears it. While it is false, latency is from the time before: size still uses it, but stores may wait for
	// maxWindowWait.
	measured bool
}

type windowWaiter struct {
	size     int
	admitted chan struct{}
}

func (w *window) size() int {
	return int(min(max(windowRate*w.latency.Seconds(), minWindow), maxWindow))
}

// observe records the duration of a successful store.
func (w *window) observe(took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.measured || took < w.latency {
		w.latency = took
		w.measured = true
		w.admitWaiting()
	}
}

// extraWait returns how long a write-back may wait beyond minWindowWait.
func (w *window) extraWait() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.measured { // the first large value on a distant link can take seconds
		return maxWindowWait - minWindowWait
	}
	return min(windowWaitRounds*w.latency, maxWindowWait-minWindowWait)
}

// acquire waits until the window is not full, and adds size bytes to it. It returns false if that takes too long,
// or if ctx is done first.
func (w *window) acquire(ctx context.Context, size int) bool {
	e := w.admitOrEnqueue(size)
	if e == nil {
		return true
	}
	admitted := e.Value.(*windowWaiter).admitted
	await := func(d time.Duration) {
		select {
		case <-admitted:
		case <-ctx.Done():
		case <-time.After(d):
		}
	}
	await(minWindowWait)
	await(w.extraWait()) // the latency may have been unknown at first
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-admitted:
		return true
	default:
		w.waiting.Remove(e)
		return false
	}
}

// admitOrEnqueue returns nil if the window had room.
func (w *window) admitOrEnqueue(size int) *list.Element {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.inFlight < w.size() {
		w.inFlight += size
		return nil
	}
	return w.waiting.PushBack(&windowWaiter{size, make(chan struct{})})
}

func (w *window) release(size int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inFlight -= size
	if w.inFlight == 0 && w.waiting.Len() == 0 {
		w.measured = false
	}
	w.admitWaiting()
}

func (w *window) admitWaiting() {
	for w.inFlight < w.size() && w.waiting.Len() > 0 {
		next := w.waiting.Remove(w.waiting.Back()).(*windowWaiter)
		w.inFlight += next.size
		close(next.admitted)
	}
}
