package workload

import (
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// streams checks the read consistency levels. A stream is a group of keys with one writer, which atomically
// writes 1, 2, 3 and so on to all of them. A value read from any key on any node therefore shows how stale
// the read is.
//
// After a write of unknown outcome, the writer starts a new epoch with new keys, because that write may
// still be applied and would overwrite a newer value.
type streams struct {
	epoch [streamCount]atomic.Int64
}

const (
	streamCount = 4
	streamMap   = "streams"
	// streamValueSize is the size of a value. It is large so that a snapshot, which reads about 64 KiB at a
	// time, takes several steps.
	streamValueSize = 12 << 10
)

// stream identifies one epoch of a stream.
type stream struct{ id, epoch int64 }

func (s stream) keys() (keys []string) {
	for i := range 1 + s.id%3 {
		keys = append(keys, fmt.Sprintf("%d.%d.%d", s.id, s.epoch, i))
	}
	return keys
}

func streamOf(key string) (s stream) {
	if _, err := fmt.Sscanf(key, "%d.%d.%d", &s.id, &s.epoch, new(int)); err != nil {
		panic(err) // only this workload creates these keys
	}
	return s
}

func (w *streams) Clients() (all []func(*Client)) {
	for id := range int64(streamCount) {
		all = append(all, func(c *Client) { w.write(c, id) }, w.read)
	}
	return all
}

func (w *streams) write(c *Client, id int64) {
	for ; c.Next(); w.epoch[id].Add(1) {
		s := stream{id, w.epoch[id].Load()}
		if s.epoch >= 2 {
			w.delete(c, stream{id, s.epoch - 2})
		}
		keys := s.keys()
		kind := call.SetMany
		if len(keys) == 1 {
			kind = call.Set
		}
		for n := int64(1); c.Next(); n++ {
			if e := c.DoOnAny(call.Call{
				Kind:  kind,
				Map:   streamMap,
				Keys:  keys,
				Value: n,
				Size:  streamValueSize,
			}); e == nil || e.Result.Outcome == call.Unknown {
				break
			}
			c.maybeReadBack(streamMap, keys[0])
		}
	}
}

// delete deletes the keys of a stream, and retries until it succeeds. Keys that were left behind could fill the
// smallest budget, and make the writes of other workloads fail.
func (w *streams) delete(c *Client, s stream) {
	for {
		e := c.DoOnAny(call.Call{Kind: call.Delete, Map: streamMap, Keys: s.keys()})
		if e == nil || e.Result.Outcome == call.Done || !c.Next() {
			return
		}
	}
}

// stalenessBounds lists the values of MaxStaleness that the readers choose from.
var stalenessBounds = []time.Duration{0, 5 * time.Millisecond, 50 * time.Millisecond, 500 * time.Millisecond,
	3 * time.Second}

func (w *streams) read(c *Client) {
	for c.Next() {
		id := c.Int64N(streamCount)
		keys := stream{id, w.epoch[id].Load()}.keys()
		req := call.Call{Kind: call.Read, Map: streamMap, Keys: []string{keys[c.IntN(len(keys))]}}
		node := c.AnyNode()
		switch c.IntN(8) {
		case 0, 1, 2:
		case 3:
			req.Linearizable = true
		case 4:
			req.Bounded = true
			req.Staleness = stalenessBounds[c.IntN(len(stalenessBounds))]
		case 5, 6: // a session moves to another node
			c.Do(node, req)
			node = c.AnyNode()
			req.Linearizable = true
		case 7:
			req.Kind = call.Snapshot
			req.Keys = nil
			req.Linearizable = c.IntN(2) == 0
			req.Delay = time.Duration(c.Int64N(int64(2 * time.Millisecond)))
		}
		c.Do(node, req)
	}
}

func (w *streams) Finish(c *Client) {
	for _, node := range c.recorder.run.Cluster.Names() {
		for id := range int64(streamCount) {
			for _, key := range (stream{id, w.epoch[id].Load()}).keys() {
				c.Do(node, call.Call{
					Kind:         call.Read,
					Map:          streamMap,
					Keys:         []string{key},
					Linearizable: true,
					Timeout:      finalTimeout,
				})
				c.Do(node, call.Call{Kind: call.Read, Map: streamMap, Keys: []string{key}, Timeout: finalTimeout})
			}
		}
		c.Do(node, call.Call{Kind: call.Snapshot, Map: streamMap, Consistency: linearizable, Timeout: finalTimeout})
	}
}

// streamHistory holds the writes of one stream, in order.
type streamHistory struct {
	writes []*Event // writes[n-1] wrote n, or may have; nil if the write was rejected
	acks   []ack    // ordered by completion
	// deleteStartSeq is the StartSeq of the first call that deletes the keys. Later reads may find nothing.
	deleteStartSeq int64
}

// ack is an acknowledged write to a stream.
type ack struct {
	endSeq  int64         // the call's EndSeq
	endTime time.Duration // when the call returned
	value   int64         // the value written
}

// lowerBound is the minimum value that a read may return, with the call that requires it.
type lowerBound struct {
	value int64
	cause *Event
}

func (f *lowerBound) raise(n int64, by *Event) {
	if n > f.value {
		*f = lowerBound{n, by}
	}
}

// streamBounds holds the lower bounds for reads of one stream at one time.
type streamBounds struct {
	anywhere     lowerBound                 // for linearizable reads: the highest value seen on any node
	byProcess    map[process]*lowerBound    // for snapshots: the highest value seen on each process
	byProcessKey map[processKey]*lowerBound // for local reads: the highest value of each key seen on each process
}

type processKey struct {
	process
	key string
}

// Check implements [Workload].
func (w *streams) Check(_ *Run, calls []*Event) *Violation {
	histories := historiesOf(calls)
	bounds := map[stream]*streamBounds{}
	boundsOf := func(s stream) *streamBounds {
		f := bounds[s]
		if f == nil {
			f = &streamBounds{byProcess: map[process]*lowerBound{}, byProcessKey: map[processKey]*lowerBound{}}
			bounds[s] = f
		}
		return f
	}
	required := map[*Event]map[stream]lowerBound{}
	var found *Violation
	chronological(calls, func(e *Event) {
		if e.Call.Kind == call.Read || e.Call.Kind == call.Snapshot {
			required[e] = requirements(e, histories, boundsOf)
		}
	}, func(e *Event) {
		if found != nil || e.Result.Outcome > call.Absent {
			return
		}
		switch e.Call.Kind {
		case call.Set, call.SetMany:
			s := streamOf(e.Call.Keys[0])
			boundsOf(s).observe(e, e.Call.Keys, e.Call.Value)
		case call.Read:
			s := streamOf(e.Call.Keys[0])
			found = checkRead(e, s, e.Result.Value, histories[s], required[e][s])
			boundsOf(s).observe(e, e.Call.Keys, e.Result.Value)
		case call.Snapshot:
			found = checkSnapshot(e, histories, required[e])
		}
		delete(required, e)
	})
	return found
}

// chronological replays the calls in order, invoking onStart and onEnd for each.
func chronological(calls []*Event, onStart, onEnd func(*Event)) {
	ends := slices.Clone(calls)
	slices.SortFunc(ends, func(a, b *Event) int { return int(a.EndSeq - b.EndSeq) })
	for _, e := range calls {
		for len(ends) > 0 && ends[0].EndSeq < e.StartSeq {
			onEnd(ends[0])
			ends = ends[1:]
		}
		onStart(e)
	}
	for _, e := range ends {
		onEnd(e)
	}
}

// observe records that the process of e has seen the value n, which is therefore committed.
func (f *streamBounds) observe(e *Event, keys []string, n int64) {
	f.anywhere.raise(n, e)
	p := e.process()
	if f.byProcess[p] == nil {
		f.byProcess[p] = &lowerBound{}
	}
	f.byProcess[p].raise(n, e)
	for _, key := range keys {
		k := processKey{p, key}
		if f.byProcessKey[k] == nil {
			f.byProcessKey[k] = &lowerBound{}
		}
		f.byProcessKey[k].raise(n, e)
	}
}

func historiesOf(calls []*Event) map[stream]*streamHistory {
	all := map[stream]*streamHistory{}
	for _, e := range calls {
		if e.Call.Kind != call.Set && e.Call.Kind != call.SetMany && e.Call.Kind != call.Delete {
			continue
		}
		s := streamOf(e.Call.Keys[0])
		h := all[s]
		if h == nil {
			h = &streamHistory{deleteStartSeq: math.MaxInt64}
			all[s] = h
		}
		if e.Call.Kind == call.Delete {
			h.deleteStartSeq = min(h.deleteStartSeq, e.StartSeq)
			continue
		}
		for int64(len(h.writes)) < e.Call.Value { // a write on a node that was not running leaves a gap
			h.writes = append(h.writes, nil)
		}
		if e.Result.Outcome != call.Rejected {
			h.writes[e.Call.Value-1] = e
		}
		if e.Result.Outcome == call.Done {
			h.acks = append(h.acks, ack{e.EndSeq, e.To, e.Call.Value})
		}
	}
	return all
}

// requirements returns the lower bound of each stream that a read covers.
func requirements(e *Event, histories map[stream]*streamHistory,
	boundsOf func(stream) *streamBounds) map[stream]lowerBound {
	all := map[stream]lowerBound{}
	require := func(s stream, key string) {
		h := histories[s]
		f := boundsOf(s)
		switch g := e.Call.Consistency; {
		case h == nil:
		case g.Linearizable:
			all[s] = f.anywhere
		case g.Bounded:
			until := e.From - g.Staleness - g.Staleness/1000 - time.Microsecond // a clock may drift by 500 ppm
			if i, _ := slices.BinarySearchFunc(h.acks, until,
				func(a ack, t time.Duration) int { return int(a.endTime - t) }); i > 0 {
				all[s] = lowerBound{h.acks[i-1].value, h.writes[h.acks[i-1].value-1]}
			}
		case key == "": // a local snapshot
			if f := f.byProcess[e.process()]; f != nil {
				all[s] = *f
			}
		case f.byProcessKey[processKey{e.process(), key}] != nil:
			all[s] = *f.byProcessKey[processKey{e.process(), key}]
		}
	}
	if e.Call.Kind == call.Read {
		require(streamOf(e.Call.Keys[0]), e.Call.Keys[0])
		return all
	}
	for s := range histories {
		require(s, "")
	}
	return all
}

// checkRead checks a value that a read returned. n is 0 for a missing entry.
func checkRead(e *Event, s stream, n int64, h *streamHistory, required lowerBound) *Violation {
	// Excuse: once the Delete of a key has started, a read may miss or return an old value, and snapshots are not
	// checked for its stream. Keys are deleted only after a write of unknown outcome, which may be applied later; see
	// docs/guarantees.md#writes.
	mayBeDeleted := h != nil && h.deleteStartSeq < e.EndSeq
	if n == 0 && (h == nil || mayBeDeleted) {
		return nil
	}
	inRange := h != nil && n <= int64(len(h.writes))
	if !inRange || (n > 0 && h.writes[n-1] == nil) {
		return violation(fmt.Sprintf("a read returned %d, which was never written, or whose write was rejected", n), e)
	}
	if n > 0 && h.writes[n-1].StartSeq > e.EndSeq {
		return violation(fmt.Sprintf("a read returned %d before it was written", n), e, h.writes[n-1])
	}
	local := e.Call.Consistency == call.Consistency{}
	// Excuse: a local read, unless it is a final one, may miss while its node is not Readable. The node may have
	// dropped its entries to install a snapshot; see docs/guarantees.md#reads. Harness: it does not see the reason.
	mayMiss := local && e.Result.Unreadable && e.Call.Timeout != finalTimeout
	if n >= required.value || (n == 0 && mayMiss) {
		return nil
	}
	return violation(fmt.Sprintf("stream %d.%d: a read returned %d, want at least %d", s.id, s.epoch, n,
		required.value), e, required.cause)
}

// checkSnapshot checks that a snapshot shows one point in time: all keys of a stream hold the same value,
// and if the snapshot includes a write, it includes everything acknowledged before that write started.
func checkSnapshot(e *Event, histories map[stream]*streamHistory, required map[stream]lowerBound) *Violation {
	latestStartSeq := int64(0)
	var latestWrite *Event
	for s, h := range histories {
		if h.deleteStartSeq < e.EndSeq {
			continue
		}
		keys := s.keys()
		n := e.Result.Values[keys[0]]
		for _, key := range keys {
			if e.Result.Values[key] != n {
				return violation(fmt.Sprintf("a snapshot shows %d for %s and %d for %s, which were always "+
					"written together", n, keys[0], e.Result.Values[key], key), e)
			}
		}
		if v := checkRead(e, s, n, h, required[s]); v != nil {
			return v
		}
		if n > 0 && h.writes[n-1].StartSeq > latestStartSeq {
			latestStartSeq = h.writes[n-1].StartSeq
			latestWrite = h.writes[n-1]
		}
	}
	for s, h := range histories {
		if h.deleteStartSeq < e.EndSeq {
			continue
		}
		i, _ := slices.BinarySearchFunc(h.acks, latestStartSeq, func(a ack, t int64) int { return int(a.endSeq - t) })
		if n := e.Result.Values[s.keys()[0]]; i > 0 && n < h.acks[i-1].value {
			return violation(fmt.Sprintf("a snapshot includes %v, but not the earlier write of %d to stream %d.%d",
				latestWrite.Call.Value, h.acks[i-1].value, s.id, s.epoch),
				e, latestWrite, h.writes[h.acks[i-1].value-1])
		}
	}
	return nil
}
