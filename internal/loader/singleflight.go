package loader

import (
	"context"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/panics"
)

const (
	// maxStoreWait is how long callers of GetOrLoad wait for the cluster after the load.
	maxStoreWait = 100 * time.Millisecond
	// maxLateStores is the maximum number of loads whose values are still being stored when their
	// callers wait no longer. Without a leader, these values would fill the memory.
	maxLateStores = 64
	// maxRefreshes is the maximum number of refreshes that run on a node at the same time.
	maxRefreshes = 256
)

// Group coalesces the loads that run on this node, for all its maps.
type Group struct {
	*kv.Background
	timeout time.Duration
	late    atomic.Int32 // see maxLateStores

	mu sync.Mutex // guards the fields below, and those of all flights and seats that change
	// running has the seat that the next caller for a key waits for.
	running   map[flightKey]*seat
	refreshes int
}

// flightKey identifies the load of a key. Two maps with the same name and other types of values
// have separate flights, because one type need not hold the value of the other.
type flightKey struct {
	table  *fsm.Table
	values reflect.Type
	key    string
	resets uint64 // how often this node had lost its state: versions from before cannot be compared with later ones
	// seen is the newest log entry of the partition that this node knew, if the leader did not say
	// whether the key has changed. The node may have removed the entry itself. 0: the leader said
	// it.
	seen    uint64
	refresh bool // no caller waits for the load
}

// flight is the goroutine that gets the values of some keys. Its context ends when no caller waits
// for any of them.
type flight struct {
	ctx    context.Context
	cancel context.CancelFunc
	begun  time.Time
	many   bool // the load function is that of GetOrLoadMany
	seats  map[flightKey]*seat

	waiting int
	open    int             // the seats without a result
	needs   map[*flight]int // the flights for which the load function waits
}

// seat is one key of a flight.
type seat struct {
	key    flightKey
	flight *flight
	since  uint64        // the version of the state when the flight began
	done   chan struct{} // closed when callers wait no longer
	result any           // a func() (any, error) that returns the result to one caller; nil until it is known
}

// boarding is the wish of a caller to get the value of a key.
type boarding struct {
	flightKey
	changed, now uint64 // the versions of the key's last change, and of the state

	seat   *seat
	first  bool // the caller has begun the flight
	needed bool // the caller is a load function, see flight.needs
}

// NewGroup returns a group whose loads run in b. A caller does not join a load older than timeout.
func NewGroup(b *kv.Background, timeout time.Duration) *Group {
	return &Group{Background: b, timeout: timeout, running: make(map[flightKey]*seat)}
}

// board gives a caller a seat for each key: in a running flight, or in one new flight. A load that
// began before the key's last change may return an old value. A load that takes longer than the
// timeout may hang for ever, so the next callers do not depend on it. If alone is set, all seats
// are in the new flight. begin is called before board returns, and returns the work of that flight.
func (f *Group) board(ctx context.Context, all []*boarding, many, alone bool, begin func(*flight) func()) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	outer := f.outer(ctx)
	for _, b := range all {
		if outer != nil && (outer.seats[b.flightKey].isOpen() ||
			f.running[b.flightKey].isOpen() && f.running[b.flightKey].flight.waitsFor(outer)) {
			return errs.Invalidf("the load function waits for its own result: it has called GetOrLoad for the key " +
				"that it loads")
		}
	}
	var fl *flight
	for _, b := range all {
		s := f.running[b.flightKey]
		if b.first = alone || s == nil || s.since < b.changed || time.Since(s.flight.begun) >= f.timeout; b.first {
			if fl == nil {
				fl = f.newFlight(ctx, many)
			}
			s = f.newSeat(fl, b)
		}
		b.seat = s
		s.flight.waiting++
		if b.needed = outer != nil && s.isOpen(); b.needed {
			outer.needs[s.flight]++
		}
	}
	if fl != nil && !f.Start(begin(fl)) {
		f.abandon(fl)
		return errs.ErrClosed
	}
	return nil
}

// refresh begins a flight for which no caller waits, with the keys that have none yet. The flight
// ends after limit. Its work returns for how long its keys get no other refresh.
func (f *Group) refresh(ctx context.Context, all []*boarding, limit time.Duration, many bool,
	begin func(*flight) func() time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var fl *flight
	for _, b := range all {
		if b.first = f.running[b.flightKey] == nil && f.refreshes < maxRefreshes; b.first {
			if fl == nil {
				fl = f.newFlight(ctx, many)
			}
			b.seat = f.newSeat(fl, b)
		}
	}
	if fl == nil {
		return
	}
	f.refreshes++
	work, timer := begin(fl), panics.AfterFunc(f.All.Fail, limit, fl.cancel)
	f.Start(func() {
		rest := refreshPause
		defer func() { f.rest(fl, rest) }()
		defer timer.Stop()
		rest = work()
	})
}

// rest ends a refresh, and lets the next one begin after a while.
func (f *Group) rest(fl *flight, d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refreshes--
	keys := make([]flightKey, 0, len(fl.seats))
	for key, s := range fl.seats {
		keys, s.result = append(keys, key), errNoValue // frees the value
	}
	panics.AfterFunc(f.All.Fail, d, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, key := range keys {
			delete(f.running, key)
		}
	})
}

// outer returns the flight whose load function is the caller, or nil. A load function may leave
// goroutines behind, which go on with its context. Nobody waits for them. The caller holds mu.
func (f *Group) outer(ctx context.Context) *flight {
	if fl, _ := ctx.Value(f).(*flight); fl != nil && fl.open > 0 {
		return fl
	}
	return nil
}

func (s *seat) isOpen() bool { return s != nil && s.result == nil }

func (fl *flight) waitsFor(other *flight) bool {
	for needed := range fl.needs {
		if needed.waitsFor(other) {
			return true
		}
	}
	return fl == other
}

func (f *Group) newFlight(ctx context.Context, many bool) *flight {
	fl := &flight{begun: time.Now(), many: many, seats: make(map[flightKey]*seat), needs: make(map[*flight]int)}
	fl.ctx, fl.cancel = context.WithCancel(context.WithValue(context.WithoutCancel(ctx), f, fl))
	return fl
}

func (f *Group) newSeat(fl *flight, b *boarding) *seat {
	s := &seat{key: b.flightKey, flight: fl, since: b.now, done: make(chan struct{})}
	fl.seats[s.key], f.running[s.key] = s, s
	fl.open++
	return s
}

// leave takes a caller off its seats. The last caller ends the context of the load, and the next
// caller begins another one. Both hold the mutex, so that no caller joins a load that has been
// canceled.
func (f *Group) leave(ctx context.Context, all ...*boarding) {
	f.mu.Lock()
	defer f.mu.Unlock()
	outer := f.outer(ctx)
	for _, b := range all {
		if b.seat == nil {
			continue
		}
		fl := b.seat.flight
		if b.seat = nil; outer != nil && b.needed {
			if outer.needs[fl]--; outer.needs[fl] <= 0 {
				delete(outer.needs, fl)
			}
		}
		if fl.waiting--; fl.waiting == 0 && fl.open > 0 {
			f.abandon(fl)
		}
	}
}

// abandon ends the context of a flight. The caller holds mu.
func (f *Group) abandon(fl *flight) {
	fl.cancel()
	for _, s := range fl.seats {
		f.forget(s)
	}
}

func (f *Group) forget(s *seat) {
	if f.running[s.key] == s && !s.key.refresh {
		delete(f.running, s.key)
	}
}

// wait returns the result of a seat, or nil if ctx ends before the load.
func (f *Group) wait(ctx context.Context, s *seat) any {
	select {
	case <-s.done:
	case <-ctx.Done():
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return s.result
}

// isAwaited reports whether a caller waits for a flight.
func (f *Group) isAwaited(fl *flight) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return fl.waiting > 0
}

// loaded sets the result of a seat. Callers go on waiting until the value is stored.
func (f *Group) loaded(s *seat, result any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s.set(result)
}

func (s *seat) set(result any) {
	if s.result == nil {
		if s.flight.open--; s.flight.open == 0 {
			clear(s.flight.needs)
		}
	}
	s.result = result
}

// answer sets the result of a seat, and ends the wait for it.
func (f *Group) answer(s *seat, result any) {
	f.loaded(s, result)
	f.release(s)
}

// conclude gives a result to the seats of a flight that have none, and returns all seats.
func (f *Group) conclude(fl *flight, result any) (all []*seat) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range fl.seats {
		if all = append(all, s); s.isOpen() {
			s.set(result)
		}
	}
	return all
}

// release ends the wait for some seats that have a result.
func (f *Group) release(seats ...*seat) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range seats {
		f.forget(s)
		select {
		case <-s.done:
		default:
			close(s.done)
		}
	}
}

// releaseLate calls release if storing the values takes longer than maxStoreWait. The store goes
// on, unless there are too many such stores. Then cancel ends it. The caller must call stop after
// the store.
func (f *Group) releaseLate(seats []*seat, cancel context.CancelFunc) (stop func()) {
	timer := panics.AfterFunc(f.All.Fail, maxStoreWait, func() {
		f.release(seats...)
		if f.late.Add(1) > maxLateStores {
			cancel()
		}
	})
	return func() {
		if !timer.Stop() {
			f.late.Add(-1)
		}
	}
}
