package workload

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// locks checks locks with a TTL. A client that has taken a lock is its only holder until it
// releases the lock, or the TTL ends. After that, the lock is free for everybody, and its old value
// never returns.
type locks struct{ last atomic.Int64 }

const lockMap = "locks"

// lockTTLs are the TTLs of the locks. Each lock always has the same TTL, so that a renewal never
// shortens it.
var lockTTLs = []time.Duration{150 * time.Millisecond, 700 * time.Millisecond, 3 * time.Second}

func lockKey(i int) (string, time.Duration) { return fmt.Sprint(i), lockTTLs[i%len(lockTTLs)] }

func (w *locks) Clients() []func(*Client) {
	return []func(*Client){w.take, w.take, w.take, w.look, w.look}
}

func (w *locks) take(c *Client) {
	for c.Next() {
		key, ttl := lockKey(c.IntN(len(lockTTLs)))
		q := call.Call{Kind: call.SetIfAbsent, Map: lockMap, Keys: []string{key}, Value: w.last.Add(1), TTL: ttl}
		e := c.DoOnAny(q)
		for e != nil && e.A.Stored {
			time.Sleep(time.Duration(c.Int64N(int64(ttl))))
			q.Old = e.A.Version
			switch c.IntN(4) {
			case 0: // the TTL ends the lock, and several nodes look at that moment
				time.Sleep(e.To + ttl - time.Since(c.recorded.run.Start) - time.Millisecond)
				for range 8 {
					c.DoOnAny(call.Call{
						Kind:      call.Read,
						Map:       lockMap,
						Keys:      q.Keys,
						Guarantee: call.Guarantee{Linearizable: true},
					})
				}
				e = nil
			case 1:
				q.Kind = call.SetIfVersion
				e = c.DoOnAny(q)
			default:
				q.Kind, q.Value, q.TTL = call.DeleteIfVersion, 0, 0
				c.DoOnAny(q)
				e = nil
			}
		}
	}
}

func (w *locks) look(c *Client) {
	for c.Next() {
		key, _ := lockKey(c.IntN(len(lockTTLs)))
		c.DoOnAny(call.Call{
			Kind:      call.Read,
			Map:       lockMap,
			Keys:      []string{key},
			Guarantee: call.Guarantee{Linearizable: c.IntN(2) == 0},
		})
	}
}

// Finish implements [Workload].
func (w *locks) Finish(*Client) {}

// hold is the time for which a client holds a lock.
type hold struct {
	taken    *Event
	released *Event             // nil: the TTL ends the lock
	until    time.Duration      // the lock's TTL does not end earlier
	latest   time.Duration      // the TTL does not end later; 0: unknown
	gone     *Event             // a linearizable read that did not find the lock any more
	goneOn   map[process]*Event // a local read, after an earlier one had found the lock
	seen     map[process]bool
	versions map[uint64]bool
}

// maxLate is how long a lock may be visible after its TTL. The guarantee is 50 ms, plus the time
// that the newest log entry needs to arrive.
const maxLate = 50*time.Millisecond + maxArrival

// maxArrival is the maximum delay of the simulated network, there and back, with a repetition.
const maxArrival = 400 * time.Millisecond

// maxEarly is how much earlier a TTL may end if the leader changes.
const maxEarly = 100 * time.Millisecond

// drift returns a time by a clock that may be wrong by 500 ppm.
func drift(d time.Duration) time.Duration { return d/1000 + time.Microsecond }

// Check implements [Workload].
func (w *locks) Check(run *Run, calls []*Event) *Violation {
	holds := holdsOf(calls)
	byKey, byVersion := map[string][]*hold{}, map[uint64]*hold{}
	for _, h := range holds {
		byKey[h.taken.Q.Keys[0]] = append(byKey[h.taken.Q.Keys[0]], h)
		for v := range h.versions {
			byVersion[v] = h
		}
	}
	for _, all := range byKey {
		slices.SortFunc(all, func(a, b *hold) int { return int(a.taken.Begin - b.taken.Begin) })
		for i, a := range all {
			if run.Jumps {
				break // the TTLs may have ended early
			}
			for _, b := range all[i+1:] {
				if b.taken.Begin > a.taken.End && b.taken.To < a.until &&
					(a.released == nil || b.taken.End < a.released.Begin) {
					return violation(fmt.Sprintf("a lock was taken while client %d had it", a.taken.Client), a.taken,
						b.taken, a.released)
				}
			}
		}
	}
	var found *Violation
	chronological(calls, func(*Event) {}, func(e *Event) {
		if found != nil || e.A.Outcome > call.Absent || e.Q.Kind != call.Read &&
			(e.Q.Kind != call.SetIfAbsent || e.A.Stored) {
			return
		}
		h := holds[e.A.Value]
		if e.Q.Kind == call.SetIfAbsent {
			h = byVersion[e.A.Version]
		}
		local := e.Q.Kind == call.Read && !e.Q.Linearizable
		if h != nil && h.latest != 0 && e.From > h.latest+maxLate && !(local && e.A.Paused) {
			found = violation(fmt.Sprintf("a lock was there %v after its TTL", e.From-h.latest), h.taken, e)
			return
		}
		if h != nil && e.Q.Kind == call.Read {
			h.seen[e.process()] = true
		}
		if h != nil {
			gone := h.gone
			if local {
				gone = h.goneOn[e.process()]
			}
			if gone != nil && gone.End < e.Begin {
				found = violation("a lock was there again after it was gone", h.taken, gone, e)
				return
			}
		}
		for _, other := range byKey[e.Q.Keys[0]] {
			switch {
			case other == h || other.taken.End > e.Begin:
			case e.Q.Linearizable && other.gone == nil:
				other.gone = e
			// A local read may miss the lock for other reasons, unless this process has seen it
			// before its end.
			case local && other.seen[e.process()] && other.latest != 0 && e.From > other.latest &&
				other.goneOn[e.process()] == nil:
				other.goneOn[e.process()] = e
			}
		}
	})
	return found
}

// holdsOf returns the holds of all locks, by the value that the client has written.
func holdsOf(calls []*Event) map[int64]*hold {
	holds, byVersion := map[int64]*hold{}, map[uint64]*hold{}
	for _, e := range calls {
		switch {
		case e.Q.Kind == call.SetIfAbsent && e.A.Stored:
			h := &hold{
				taken:    e,
				versions: map[uint64]bool{e.A.Version: true},
				seen:     map[process]bool{},
				goneOn:   map[process]*Event{},
			}
			h.until, h.latest = e.From+e.Q.TTL-drift(e.Q.TTL)-maxEarly, e.To+e.Q.TTL+drift(e.Q.TTL)
			holds[e.Q.Value], byVersion[e.A.Version] = h, h
		case e.Q.Kind == call.SetIfVersion && e.A.Stored:
			h := byVersion[e.Q.Old]
			h.until = e.From + e.Q.TTL - drift(e.Q.TTL) - maxEarly
			if h.latest != 0 {
				h.latest = e.To + e.Q.TTL + drift(e.Q.TTL)
			}
			h.versions[e.A.Version], byVersion[e.A.Version] = true, h
		case e.Q.Kind == call.SetIfVersion && e.A.Outcome == call.Unknown:
			byVersion[e.Q.Old].latest = 0
		case e.Q.Kind == call.DeleteIfVersion:
			byVersion[e.Q.Old].released = e
		}
	}
	return holds
}
