// Package watch delivers the changes of a map to its watchers on this node.
//
// All watchers of a map read one [fsm.ChangeLog], each from its own position. A hub, which is a
// goroutine, serves one watcher after the other. If many are due, the hub pauses for twice as long
// as it has worked, because the loops and the garbage collector need time as well. Without pauses,
// a thousand watchers took nine tenths of the rate of writes.
package watch

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// maxPending is the maximum number of changes that wait for a watcher of keys.
	maxPending = 1024
	// maxListed is the maximum number of changes in the lists of all watchers of a map, but each
	// list may have minListed.
	maxListed = 64 << 10
	minListed = 64
	// If more than fewDue watchers are due, the hub pauses after it has worked for maxWork.
	fewDue  = 32
	maxWork = time.Millisecond
	// statePause is the time between two looks whether this node has the entries of its cluster.
	statePause = 10 * time.Millisecond
)

// Hubs has the hubs of all maps that are watched on this node.
type Hubs struct {
	// Closing ends when the cache closes, and ends all hubs.
	Closing context.Context
	// Start starts a goroutine for which the cache waits when it closes. It returns false if the
	// cache is closing.
	Start func(func()) bool
	// Readable returns nil while this node has the state and the time of its cluster.
	Readable func() error
	// Passed reports whether an expiry has passed for reads on this node.
	Passed func(expiry int64) bool
	// Fail stops the node.
	Fail func(error)

	mu  sync.Mutex // guards all
	all map[watched]*hub
}

type watched struct {
	table *fsm.Table
	kind  command.MapType
}

// hub serves the watchers of one map. It ends with the last of them.
type hub struct {
	*Hubs
	watched
	log     *fsm.ChangeLog
	stop    context.CancelFunc
	stopped chan struct{}

	mu       sync.Mutex // guards the fields below, and those of the watchers that change
	watchers int
	routed   uint64         // the hub has looked at all changes before this number
	whole    set            // the watchers of the whole map
	byKey    map[string]set // the watchers of keys
	idle     set            // wait for any change, or for the state
	due      []*Watcher     // have something to read
	waits    bool           // some watchers wait for the state
}

type set map[*Watcher]struct{}

// Watcher is one loop over the changes of a map.
type Watcher struct {
	hub     *hub
	keys    []string // none: all
	deliver func([]fsm.Change) bool

	next    uint64   // without keys: the number of the next change
	pending []uint64 // with keys: the numbers of their changes
	lost    bool     // changes may be missing
	wants   bool     // the loop waits, and the watcher is not due
	closed  bool
}

// Watch adds a watcher of some keys, or of all if there are none. The caller must call Close.
//
// After each call of Next, the hub calls deliver until deliver returns true. An empty list means
// that changes may be missing; the first list is empty. deliver must not wait, and must neither
// keep nor modify the list.
func (hubs *Hubs) Watch(t *fsm.Table, kind command.MapType, keys []string, deliver func([]fsm.Change) bool) *Watcher {
	hubs.mu.Lock()
	defer hubs.mu.Unlock()
	h := hubs.all[watched{t, kind}]
	if h == nil {
		h = hubs.start(watched{t, kind})
	}
	w := &Watcher{hub: h, keys: keys, deliver: deliver, lost: true}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.watchers++
	if len(keys) == 0 {
		h.whole[w] = struct{}{}
	}
	for _, key := range keys {
		if h.byKey[key] == nil {
			h.byKey[key] = make(set)
		}
		h.byKey[key][w] = struct{}{}
	}
	return w
}

// start starts a hub. The caller holds mu.
func (hubs *Hubs) start(m watched) *hub {
	h := &hub{Hubs: hubs, watched: m, log: m.table.Watch(m.kind), whole: make(set), byKey: make(map[string]set),
		idle: make(set)}
	if hubs.all == nil {
		hubs.all = make(map[watched]*hub)
	}
	hubs.all[m] = h
	var ctx context.Context
	ctx, h.stop = context.WithCancel(hubs.Closing)
	if h.stopped = make(chan struct{}); !hubs.Start(func() { h.run(ctx) }) {
		close(h.stopped)
	}
	return h
}

// Close removes the watcher. After the last one, it waits until the hub has ended.
func (w *Watcher) Close() {
	h := w.hub
	defer panics.Catch(h.Fail)
	if h.remove(w) {
		h.stop()
		<-h.stopped
		h.log.Close()
	}
}

func (h *hub) remove(w *Watcher) (last bool) {
	h.Hubs.mu.Lock()
	defer h.Hubs.mu.Unlock()
	h.mu.Lock()
	defer h.mu.Unlock()
	w.closed = true
	delete(h.whole, w)
	delete(h.idle, w)
	for _, key := range w.keys {
		if delete(h.byKey[key], w); len(h.byKey[key]) == 0 {
			delete(h.byKey, key)
		}
	}
	if h.watchers--; h.watchers == 0 {
		delete(h.all, h.watched)
	}
	return h.watchers == 0
}

// Next says that the loop waits for its next list.
func (w *Watcher) Next() {
	h := w.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	if w.wants = !w.closed; h.schedule(w) {
		wait.Notify(h.log.Changed)
	}
}

// schedule makes a watcher due if its loop waits, and there is something to read. The caller holds
// mu.
func (h *hub) schedule(w *Watcher) (due bool) {
	whole := len(w.keys) == 0
	if due = w.wants && (w.lost || len(w.pending) > 0 || whole && w.next < h.routed); due {
		delete(h.idle, w)
		w.wants, h.due = false, append(h.due, w)
	} else if w.wants && whole {
		h.idle[w] = struct{}{}
	}
	return due
}

func (h *hub) run(ctx context.Context) {
	defer close(h.stopped)
	for began, retry := time.Now(), false; ctx.Err() == nil; {
		t := h.nextTurn(retry)
		if retry = false; t.watcher == nil {
			var later <-chan time.Time
			if t.waits {
				later = time.After(statePause)
			}
			select {
			case <-h.log.Changed:
			case <-later:
				retry = true
			case <-ctx.Done():
			}
			began = time.Now()
			continue
		}
		if !t.watcher.deliver(t.changes) {
			t.watcher.Next()
		}
		if worked := time.Since(began); t.due > fewDue && worked > maxWork {
			wait.Pause(ctx, min(2*worked, 10*maxWork))
			began = time.Now()
		}
	}
}

// turn is the next list of a watcher.
type turn struct {
	watcher *Watcher // nil: none is due
	changes []fsm.Change
	due     int  // the number of further watchers that are due
	waits   bool // some watchers wait for the state
}

// nextTurn returns the next turn. If retry is set, the watchers that wait for the state try again.
func (h *hub) nextTurn(retry bool) turn {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.checkExtensions()
	latest := h.log.Latest()
	if h.route(latest) || retry {
		h.waits = false
		for w := range h.idle {
			h.schedule(w)
		}
	}
	unreadable := false
	for len(h.due) > 0 {
		w := h.due[0]
		h.due[0], h.due = nil, h.due[1:]
		if w.closed {
			continue
		}
		if some := w.read(latest); !w.lost {
			return turn{w, some, len(h.due), h.waits}
		}
		// The position is older than this look. So if the state is dropped later, it is lost again.
		if unreadable = unreadable || h.Readable() != nil; !unreadable {
			w.lost, w.next, w.pending = false, latest.End(), nil
			return turn{w, nil, len(h.due), h.waits}
		}
		w.wants, h.idle[w], h.waits = true, struct{}{}, true
	}
	return turn{waits: h.waits}
}

// checkExtensions sends an empty batch to the watchers of entries that reads may have missed, because
// the previous expiry had passed. It reads the clock after the new expiry has become visible, so it
// finds every expiry passed that a reader has. The caller holds mu.
func (h *hub) checkExtensions() {
	missed, anyKey := false, false
	for _, x := range h.log.TakeExtensions() {
		if !h.Passed(x.Previous) {
			continue
		}
		missed, anyKey = true, anyKey || x.Entry == nil
		if x.Entry != nil {
			h.lose(h.byKey[x.Entry.Key()])
		}
	}
	if missed {
		h.lose(h.whole)
	}
	if anyKey {
		for _, watchers := range h.byKey {
			h.lose(watchers)
		}
	}
}

// lose makes the next batch of the watchers empty. The caller holds mu.
func (h *hub) lose(watchers set) {
	for w := range watchers {
		w.lost = true
		h.schedule(w)
	}
}

// route gives the watchers of keys the numbers of their changes, and reports whether anything has
// changed. The caller holds mu.
func (h *hub) route(latest *fsm.Changes) (changed bool) {
	from := h.routed
	h.routed = latest.End()
	switch {
	case len(h.byKey) == 0:
	case from < latest.First:
		for _, all := range h.byKey {
			h.lose(all)
		}
	default:
		for i, c := range latest.List[from-latest.First:] {
			for w := range h.byKey[c.Entry.Key()] {
				if w.lost = w.lost || len(w.pending) == maxPending; !w.lost {
					w.pending = append(w.pending, from+uint64(i))
				}
				h.schedule(w)
			}
		}
	}
	return from != h.routed
}

// read returns the next changes of a watcher, or sets lost. The caller holds the hub's mutex.
func (w *Watcher) read(latest *fsm.Changes) (some []fsm.Change) {
	if len(w.keys) > 0 && len(w.pending) > 0 {
		w.next = w.pending[0]
	}
	if w.lost = w.lost || w.next < latest.First; w.lost {
		return nil
	}
	if len(w.keys) == 0 {
		some = latest.List[w.next-latest.First:]
		some = some[:min(len(some), max(minListed, maxListed/w.hub.watchers))]
		w.next += uint64(len(some))
		return some
	}
	some = slices.Grow(some, len(w.pending))
	for _, number := range w.pending {
		some = append(some, latest.List[number-latest.First])
	}
	w.pending = w.pending[:0]
	return some
}
