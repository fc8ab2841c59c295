package workload

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// locks checks locks with a TTL. A client that has acquired a lock is its only holder until it releases the
// lock or the lock expires. After that, any client can acquire it, and its old value never reappears.
type locks struct{ lastValue atomic.Int64 }

const lockMap = "locks"

// lockTTLs lists the TTL of each lock. A lock always uses the same TTL, so a renewal never moves its expiry
// earlier.
var lockTTLs = []time.Duration{150 * time.Millisecond, 700 * time.Millisecond, 3 * time.Second}

func lockKey(i int) (string, time.Duration) { return fmt.Sprint(i), lockTTLs[i%len(lockTTLs)] }

func (w *locks) Clients() []func(*Client) {
	return []func(*Client){w.acquire, w.acquire, w.acquire, w.read, w.read}
}

func (w *locks) acquire(c *Client) {
	for c.Next() {
		key, ttl := lockKey(c.IntN(len(lockTTLs)))
		req := call.Call{Kind: call.SetIfAbsent, Map: lockMap, Keys: []string{key}, Value: w.lastValue.Add(1), TTL: ttl}
		e := c.DoOnAny(req)
		for e != nil && e.Result.Stored {
			time.Sleep(time.Duration(c.Int64N(int64(ttl))))
			req.OldVersion = e.Result.Version
			switch c.IntN(4) {
			case 0: // let the lock expire, and read it on several nodes at that moment
				time.Sleep(e.To + ttl - time.Since(c.recorder.run.Start) - time.Millisecond)
				for range 8 {
					c.DoOnAny(call.Call{
						Kind:         call.Read,
						Map:          lockMap,
						Keys:         req.Keys,
						Linearizable: true,
					})
				}
				e = nil
			case 1:
				req.Kind = call.SetIfVersion
				e = c.DoOnAny(req)
			default:
				req.Kind = call.DeleteIfVersion
				req.Value = 0
				req.TTL = 0
				c.DoOnAny(req)
				e = nil
			}
		}
	}
}

func (w *locks) read(c *Client) {
	for c.Next() {
		key, _ := lockKey(c.IntN(len(lockTTLs)))
		c.DoOnAny(call.Call{
			Kind:         call.Read,
			Map:          lockMap,
			Keys:         []string{key},
			Linearizable: c.IntN(2) == 0,
		})
	}
}

// Finish implements [Workload].
func (w *locks) Finish(*Client) {}

// hold is the period for which a client holds a lock.
type hold struct {
	acquired       *Event
	released       *Event             // nil if the lock expires
	earliestExpiry time.Duration      // the earliest time at which the lock may expire
	latestExpiry   time.Duration      // the latest time at which it may expire, or 0 if unknown
	gone           *Event             // a linearizable read that no longer found the lock
	goneOn         map[process]*Event // for each process, a local read that no longer found the lock
	seen           map[process]bool   // the processes on which a read has found the lock
	versions       map[uint64]bool    // the entry's version after the acquisition, and after each renewal
}

// expiryPrecision is how long after its expiry a node that does not lag may return an entry.
const expiryPrecision = 50 * time.Millisecond

// maxExpiryDelay adds the time for the latest log entry to arrive.
const maxExpiryDelay = expiryPrecision + maxRoundTrip

// maxRoundTrip is the maximum round-trip time of the simulated network, including one retry.
const maxRoundTrip = 400 * time.Millisecond

// maxExpiryShift is how far a change of leader may move an expiry, in either direction.
const maxExpiryShift = 100 * time.Millisecond

// maxVisibility returns how long after its expiry a call may find an entry. Only a local read is subject to
// replication lag, unless a busy machine makes the leader's clock lag too.
func maxVisibility(run *Run, isLocal bool) time.Duration {
	// Excuse: an entry may expire late by expiryPrecision, plus an election or the lag of its replica; see
	// docs/limits.md#expiry. Harness: in a real run, any read gets the time of a local one.
	if isLocal || !run.InProcess {
		return maxExpiryDelay
	}
	return expiryPrecision + maxExpiryShift
}

// drift returns the margin for measuring d with clocks that may be off by 500 ppm.
func drift(d time.Duration) time.Duration { return d/1000 + time.Microsecond }

// Check implements [Workload].
func (w *locks) Check(run *Run, calls []*Event) *Violation {
	holds := holdsOf(calls)
	byKey := map[string][]*hold{}
	byVersion := map[uint64]*hold{}
	for _, h := range holds {
		byKey[h.acquired.Call.Keys[0]] = append(byKey[h.acquired.Call.Keys[0]], h)
		for v := range h.versions {
			byVersion[v] = h
		}
	}
	for _, all := range byKey {
		slices.SortFunc(all, func(a, b *hold) int { return int(a.acquired.StartSeq - b.acquired.StartSeq) })
		for i, a := range all {
			for _, b := range all[i+1:] {
				// Excuse: a lock may expire maxExpiryShift early, even without an election, plus any jumps of clocks
				// since a second before its acquisition. Elections and jumps shift expiry; see docs/limits.md#expiry.
				expiry := a.earliestExpiry - run.Faults.jumped(period{a.acquired.From, b.acquired.To})
				withinTTL := b.acquired.StartSeq > a.acquired.EndSeq && b.acquired.To < expiry
				beforeRelease := a.released == nil || b.acquired.EndSeq < a.released.StartSeq
				if withinTTL && beforeRelease {
					return violation(fmt.Sprintf("a lock was acquired while client %d held it", a.acquired.Client),
						a.acquired, b.acquired, a.released)
				}
			}
		}
	}
	var found *Violation
	chronological(calls, func(*Event) {}, func(e *Event) {
		observes := e.Call.Kind == call.Read || (e.Call.Kind == call.SetIfAbsent && !e.Result.Stored)
		if found != nil || e.Result.Outcome > call.Absent || !observes {
			return
		}
		h := holds[e.Result.Value]
		if e.Call.Kind == call.SetIfAbsent {
			h = byVersion[e.Result.Version]
		}
		local := e.Call.Kind == call.Read && !e.Call.Linearizable
		overdue := h != nil && h.latestExpiry != 0 && e.From > h.latestExpiry+maxVisibility(run, local)
		// Excuse: a local read may ignore a TTL if its process was paused during the call, or less than 100 ms before.
		// imdgo needs about 25 ms; see docs/limits.md#expiry. Harness: the rest is for the scheduler.
		excused := local && e.Result.Paused
		if overdue && !excused {
			found = violation(fmt.Sprintf("a lock still existed %v after its TTL", e.From-h.latestExpiry), h.acquired,
				e)
			return
		}
		if h != nil && e.Call.Kind == call.Read {
			h.seen[e.process()] = true
		}
		if h != nil {
			gone := h.gone
			if local {
				gone = h.goneOn[e.process()]
			}
			if gone != nil && gone.EndSeq < e.StartSeq {
				found = violation("a lock reappeared after it was gone", h.acquired, gone, e)
				return
			}
		}
		for _, other := range byKey[e.Call.Keys[0]] {
			switch {
			case other == h || other.acquired.EndSeq > e.StartSeq:
			case e.Call.Linearizable && other.gone == nil:
				other.gone = e
			// A local read may also miss the lock because its replica lags. The miss proves that the lock
			// is gone only if this process has seen the lock, and the lock's TTL has passed.
			case local && other.seen[e.process()] && other.latestExpiry != 0 && e.From > other.latestExpiry &&
				other.goneOn[e.process()] == nil:
				other.goneOn[e.process()] = e
			}
		}
	})
	return found
}

// holdsOf returns the holds of all locks, by the value that the holder wrote.
func holdsOf(calls []*Event) map[int64]*hold {
	holds := map[int64]*hold{}
	byVersion := map[uint64]*hold{}
	for _, e := range calls {
		switch {
		case e.Call.Kind == call.SetIfAbsent && e.Result.Stored:
			h := &hold{
				acquired: e,
				versions: map[uint64]bool{e.Result.Version: true},
				seen:     map[process]bool{},
				goneOn:   map[process]*Event{},
			}
			h.earliestExpiry = e.From + e.Call.TTL - drift(e.Call.TTL) - maxExpiryShift
			h.latestExpiry = e.To + e.Call.TTL + drift(e.Call.TTL)
			holds[e.Call.Value] = h
			byVersion[e.Result.Version] = h
		case e.Call.Kind == call.SetIfVersion && e.Result.Stored:
			h := byVersion[e.Call.OldVersion]
			h.earliestExpiry = e.From + e.Call.TTL - drift(e.Call.TTL) - maxExpiryShift
			if h.latestExpiry != 0 {
				h.latestExpiry = e.To + e.Call.TTL + drift(e.Call.TTL)
			}
			h.versions[e.Result.Version] = true
			byVersion[e.Result.Version] = h
		// Excuse: a lock need not expire if a renewal had an unknown outcome, however long ago. That renewal may be
		// applied later; see docs/guarantees.md#writes.
		case e.Call.Kind == call.SetIfVersion && e.Result.Outcome == call.Unknown:
			byVersion[e.Call.OldVersion].latestExpiry = 0
		case e.Call.Kind == call.DeleteIfVersion:
			byVersion[e.Call.OldVersion].released = e
		}
	}
	return holds
}
