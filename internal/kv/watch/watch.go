// Package watch delivers the changes of a map to its watchers on this node.
//
// All watchers of a map read one [fsm.ChangeLog], each from its own position. One dispatcher goroutine per
// map serves them in turn. If many watchers are ready, it sleeps for twice as long as it worked,
// because the consumers and the garbage collector need CPU time too. Without that throttling, a thousand
// watchers would take most of the time that writes need.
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
	// maxPending is the maximum number of undelivered changes for a watcher of specific keys.
	maxPending = 1024
	// maxBatchTotal is the number of changes that is divided evenly among a map's watchers to give the
	// maximum size of a batch. That maximum is never less than minBatch.
	maxBatchTotal = 64 << 10
	minBatch      = 64
	// If more than throttleWatchers are ready, the dispatcher sleeps after working for maxWork.
	throttleWatchers = 32
	maxWork          = time.Millisecond
	// readablePollInterval is how often a dispatcher checks whether this node has become readable.
	readablePollInterval = 10 * time.Millisecond
	// borrowTime is how long watchers have to read the expirations that exceed the limit of the change logs.
	// Smaller batches of expirations would not suffice, because a follower may apply several before its watchers run.
	borrowTime = 5 * time.Second
	// outageInterval is how often watchers are resynced while an outage lasts.
	outageInterval = 5 * time.Second
)

// Registry holds the dispatchers of all maps that are watched on this node.
type Registry struct {
	// Closing is canceled when the cache closes, which stops all dispatchers.
	Closing context.Context
	// Start starts a goroutine that the cache waits for when it closes. It returns false if the cache is
	// closing.
	Start func(func()) bool
	// Readable returns nil if this node can serve local reads.
	Readable func() error
	// IsExpired reports whether reads on this node treat an entry with this expiry as expired.
	IsExpired func(expiry int64) bool
	// Outage returns the ID of this node's current outage, or 0.
	Outage func() uint64
	// Fail stops the node after a panic.
	Fail func(error)

	mu          sync.Mutex // guards dispatchers
	dispatchers map[watchedMap]*dispatcher
}

type watchedMap struct {
	table *fsm.Table
	kind  command.MapType
}

// dispatcher serves the watchers of one map. It stops when the last one is closed.
type dispatcher struct {
	*Registry
	watchedMap
	log     *fsm.ChangeLog
	stop    context.CancelFunc
	stopped chan struct{}

	mu               sync.Mutex // guards the fields below, and the mutable fields of the watchers
	numWatchers      int
	routed           uint64                // changes with a lower sequence number have been assigned to their watchers
	wholeMap         watcherSet            // the watchers of the whole map
	byKey            map[string]watcherSet // the watchers of specific keys
	idle             watcherSet            // waiting for any change, or for the node to become readable
	ready            []*Watcher            // waiting for delivery
	awaitingReadable bool                  // some watchers wait for the node to become readable
}

type watcherSet map[*Watcher]struct{}

// A Watcher is one consumer's subscription to the changes of a map.
type Watcher struct {
	dispatcher *dispatcher
	keys       []string // nil for the whole map
	deliver    func([]fsm.Change) bool

	next          uint64   // for a watcher of the whole map: the sequence number of its next change
	pending       []uint64 // for a watcher of specific keys: the sequence numbers of its undelivered changes
	missedChanges bool     // changes may have been missed
	waiting       bool     // the consumer has called Next, and there is nothing to deliver yet
	closed        bool
}

// Watch adds a watcher of keys, or of the whole map if keys is nil. The caller must call Close.
//
// After each call of Next, the dispatcher calls deliver until deliver returns true. An empty batch means
// that changes may have been missed; the first batch is empty. deliver must not block, and must neither
// retain nor modify the batch.
func (r *Registry) Watch(t *fsm.Table, kind command.MapType, keys []string, deliver func([]fsm.Change) bool) *Watcher {
	r.mu.Lock()
	defer r.mu.Unlock()
	d := r.dispatchers[watchedMap{t, kind}]
	if d == nil {
		d = r.start(watchedMap{t, kind})
	}
	w := &Watcher{dispatcher: d, keys: keys, deliver: deliver, missedChanges: true}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.numWatchers++
	if keys == nil {
		d.wholeMap[w] = struct{}{}
	}
	for _, key := range keys {
		if d.byKey[key] == nil {
			d.byKey[key] = make(watcherSet)
		}
		d.byKey[key][w] = struct{}{}
	}
	return w
}

// start starts a dispatcher. The caller holds mu.
func (r *Registry) start(m watchedMap) *dispatcher {
	d := &dispatcher{Registry: r, watchedMap: m, log: m.table.Watch(m.kind), wholeMap: make(watcherSet),
		byKey: make(map[string]watcherSet), idle: make(watcherSet)}
	if r.dispatchers == nil {
		r.dispatchers = make(map[watchedMap]*dispatcher)
	}
	r.dispatchers[m] = d
	var ctx context.Context
	ctx, d.stop = context.WithCancel(r.Closing)
	d.stopped = make(chan struct{})
	started := r.Start(func() { d.run(ctx) })
	if !started {
		close(d.stopped)
	}
	return d
}

// Close removes the watcher. If it was the last one, Close waits for the dispatcher to exit.
func (w *Watcher) Close() {
	d := w.dispatcher
	defer panics.Catch(d.Fail)
	last := d.remove(w)
	if last {
		d.stop()
		<-d.stopped
		d.log.Close()
	}
}

func (d *dispatcher) remove(w *Watcher) (last bool) {
	d.Registry.mu.Lock()
	defer d.Registry.mu.Unlock()
	d.mu.Lock()
	defer d.mu.Unlock()
	w.closed = true
	delete(d.wholeMap, w)
	delete(d.idle, w)
	for _, key := range w.keys {
		delete(d.byKey[key], w)
		if len(d.byKey[key]) == 0 {
			delete(d.byKey, key)
		}
	}
	d.numWatchers--
	if d.numWatchers == 0 {
		delete(d.dispatchers, d.watchedMap)
	}
	return d.numWatchers == 0
}

// Next requests the next batch.
func (w *Watcher) Next() {
	d := w.dispatcher
	d.mu.Lock()
	defer d.mu.Unlock()
	w.waiting = !w.closed
	ready := d.schedule(w)
	if ready {
		wait.Notify(d.log.Changed)
	}
}

// schedule marks a watcher as ready if its consumer is waiting and there is something to deliver. The
// caller holds mu.
func (d *dispatcher) schedule(w *Watcher) (ready bool) {
	whole := w.keys == nil
	hasChanges := len(w.pending) > 0 || (whole && w.next < d.routed)
	ready = w.waiting && (w.missedChanges || hasChanges)
	if ready {
		delete(d.idle, w)
		w.waiting = false
		d.ready = append(d.ready, w)
	} else if w.waiting && whole {
		d.idle[w] = struct{}{}
	}
	return ready
}

func (d *dispatcher) run(ctx context.Context) {
	defer close(d.stopped)
	var trim <-chan time.Time // fires when the changes before trimEnd may be dropped
	var trimEnd uint64
	var outage uint64 // as of the last check
	outageCheck := time.NewTicker(outageInterval)
	defer outageCheck.Stop()
	start := time.Now()
	retry := false
	for ctx.Err() == nil {
		t := d.nextDelivery(retry)
		retry = false
		if t.watcher == nil {
			var later <-chan time.Time
			if t.awaitingReadable {
				later = time.After(readablePollInterval)
			}
			if latest := d.log.Latest(); latest.Borrowing && trim == nil {
				trim = time.After(borrowTime)
				trimEnd = latest.End()
			}
			select {
			case <-trim:
				d.log.Trim(trimEnd)
				trim = nil
			case <-outageCheck.C:
				outage = d.checkOutage(outage)
			case <-d.log.Changed:
			case <-later:
				retry = true
			case <-ctx.Done():
			}
			start = time.Now()
			continue
		}
		delivered := t.watcher.deliver(t.changes)
		if !delivered {
			t.watcher.Next()
		}
		if worked := time.Since(start); t.ready > throttleWatchers && worked > maxWork {
			wait.Sleep(ctx, min(2*worked, 10*maxWork))
			start = time.Now()
		}
	}
}

// A delivery is the next batch for a watcher.
type delivery struct {
	watcher          *Watcher // nil if none is ready
	changes          []fsm.Change
	ready            int  // the number of other ready watchers
	awaitingReadable bool // some watchers wait for the node to become readable
}

// nextDelivery returns the next delivery. If retry is set, it rechecks the watchers that wait for the node
// to become readable.
func (d *dispatcher) nextDelivery(retry bool) delivery {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.checkExtensions()
	latest := d.log.Latest()
	changed := d.route(latest)
	if changed || retry {
		d.awaitingReadable = false
		for w := range d.idle {
			d.schedule(w)
		}
	}
	unreadable := false
	for len(d.ready) > 0 {
		w := d.ready[0]
		d.ready[0] = nil
		d.ready = d.ready[1:]
		if w.closed {
			continue
		}
		batch := w.read(latest)
		if !w.missedChanges {
			return delivery{w, batch, len(d.ready), d.awaitingReadable}
		}
		// The watcher has missed changes, so resync it with an empty batch once the node is readable.
		// latest was read before this check, so if the node drops its state afterwards, the watcher is
		// resynced again.
		unreadable = unreadable || d.Readable() != nil
		if !unreadable {
			w.missedChanges = false
			w.next = latest.End()
			w.pending = nil
			return delivery{w, nil, len(d.ready), d.awaitingReadable}
		}
		w.waiting = true
		d.idle[w] = struct{}{}
		d.awaitingReadable = true
	}
	return delivery{awaitingReadable: d.awaitingReadable}
}

// checkExtensions handles entries whose expiry was extended after it had already passed on this node. Reads
// may have reported such an entry as missing, and no change event corrects that, so its watchers are
// resynced. The clock is read after the new expiry has become visible, so no such entry is overlooked. The
// caller holds mu.
func (d *dispatcher) checkExtensions() {
	missed := false
	anyKey := false
	for _, x := range d.log.TakeExtensions() {
		if !d.IsExpired(x.Previous) {
			continue
		}
		missed = true
		anyKey = anyKey || x.Entry == nil
		if x.Entry != nil {
			d.resync(d.byKey[x.Entry.Key()])
		}
	}
	if missed {
		d.resync(d.wholeMap)
	}
	if anyKey {
		d.resyncKeys()
	}
}

// checkOutage resyncs all watchers if the previous outage still lasts, and returns the current one. Without a leader,
// nobody removes the entries that expire, so a consumer would otherwise keep what Get no longer finds.
func (d *dispatcher) checkOutage(previous uint64) uint64 {
	outage := d.Outage()
	if outage == 0 || outage != previous {
		return outage
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.resync(d.wholeMap)
	d.resyncKeys()
	return outage
}

// resyncKeys resyncs all watchers of specific keys. The caller holds mu.
func (d *dispatcher) resyncKeys() {
	for _, watchers := range d.byKey {
		d.resync(watchers)
	}
}

// resync schedules an empty batch for each watcher, which tells its consumer that changes may have been
// missed. The caller holds mu.
func (d *dispatcher) resync(watchers watcherSet) {
	for w := range watchers {
		w.missedChanges = true
		d.schedule(w)
	}
}

// route assigns new changes to the watchers of their keys, and reports whether there were any. The caller
// holds mu.
func (d *dispatcher) route(latest *fsm.Changes) (changed bool) {
	from := d.routed
	d.routed = latest.End()
	switch {
	case len(d.byKey) == 0:
	case from < latest.First:
		d.resyncKeys()
	default:
		for i, c := range latest.List[from-latest.First:] {
			for w := range d.byKey[c.Entry.Key()] {
				w.missedChanges = w.missedChanges || len(w.pending) == maxPending
				if !w.missedChanges {
					w.pending = append(w.pending, from+uint64(i))
				}
				d.schedule(w)
			}
		}
	}
	return from != d.routed
}

// read returns the watcher's next batch. If the log has already dropped some of its changes, read sets
// missedChanges instead. The caller holds the dispatcher's mutex.
func (w *Watcher) read(latest *fsm.Changes) (batch []fsm.Change) {
	if w.keys != nil && len(w.pending) > 0 {
		w.next = w.pending[0]
	}
	w.missedChanges = w.missedChanges || w.next < latest.First
	if w.missedChanges {
		return nil
	}
	if w.keys == nil {
		batch = latest.Batch(w.next, max(minBatch, maxBatchTotal/w.dispatcher.numWatchers))
		w.next += uint64(len(batch))
		return batch
	}
	batch = slices.Grow(batch, len(w.pending))
	for _, number := range w.pending {
		batch = append(batch, latest.List[number-latest.First])
	}
	w.pending = w.pending[:0]
	return batch
}
