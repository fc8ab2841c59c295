package lease

import (
	"hash/maphash"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// minBackoff is the backoff after the first attempt to refresh an entry, before jitter.
	minBackoff = time.Second
	// backoffsPerLease times a table's lease limit is the maximum number of backoff records that the table
	// holds. Each takes about 70 bytes.
	backoffsPerLease = 4
)

// loadTable holds the leases for the loads of one group. It identifies keys by hash, so its memory does not
// depend on their size. A collision causes at worst a needless wait or a duplicate load.
type loadTable struct {
	state     *fsm.Machine
	isExpired func(expiry int64) bool
	limit     int

	// mu guards the fields below. It is held while a key's state is read, so that no load can store
	// its value and release its lease between that read and the decision.
	mu        sync.Mutex
	leases    map[uint64]*loadLease
	backoffs  map[uint64]backoff
	lastSweep time.Time
}

// loadLease is the right to load one key in one format.
type loadLease struct {
	holders        []holder  // the primary load, and at most one hedge (a backup in case the primary hangs)
	promotedAt     time.Time // when a hedge last replaced the primary load
	lastAbsentLoad holder    // the latest load if it found no value, kept for waiters that poll after it finished
	tracking       fsm.Tracking
	released       wait.Signal
}

type holder struct {
	owner
	since          uint64 // the version of the group when the load started
	start, expires time.Time
}

// backoff delays the next attempt to refresh one version of an entry.
type backoff struct {
	version uint64
	delay   time.Duration // the delay after the last attempt, before jitter
	// next is when the next attempt is allowed, and expires is when this record is dropped. Both are Unix
	// nanoseconds, which take a third of the space of a time.Time.
	next, expires int64
}

func newLoadTable(state *fsm.Machine, expired func(int64) bool, limit int) *loadTable {
	return &loadTable{state: state, isExpired: expired, limit: limit,
		leases: make(map[uint64]*loadLease), backoffs: make(map[uint64]backoff)}
}

// keyView is the leader's view of a key during one decision.
type keyView struct {
	*loadLease
	requester      owner // the load that requests a decision
	hash           uint64
	now            time.Time
	entryVersion   uint64 // the version of the key's entry; 0 if it is missing, expired or foreign
	foreign        Entry  // the key's entry if the requester cannot read it
	changedVersion uint64 // the version of the key's last change
	removedVersion uint64 // the version of the key's last removal
	groupVersion   uint64 // the group's current version
}

// A rule decides the status of one key. If the status may change, it also returns the holder to wait for.
type rule func(i int, v keyView) (Status, *holder)

// decide applies a rule to each key. It also returns the event after which a waiting request should decide
// again.
//
// The group's version may advance while the keys are processed. If beforeLoad is set, r.Version is the
// newest version seen, which a load that starts afterwards reflects. Otherwise it is the oldest version
// seen, up to which all keys have been checked.
func (t *loadTable) decide(k *keySet, process uint64, beforeLoad bool, apply rule) (r Result, next wakeup) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	t.sweep(now)
	r.Statuses = make([]Status, len(k.Keys))
	r.Changed = make([]uint64, len(k.Keys))
	for i, key := range k.Keys {
		v := t.view(k, key, now)
		v.requester = owner{process, k.IDs[i]}
		if i == 0 || beforeLoad {
			r.Version = v.groupVersion
		}
		r.Changed[i] = v.changedVersion
		if v.foreign.Version != 0 {
			if r.Foreign == nil {
				r.Foreign = make([]Entry, len(k.Keys))
			}
			r.Foreign[i] = v.foreign
		}
		var h *holder
		r.Statuses[i], h = apply(i, v)
		if h != nil && next.signal == nil {
			next = wakeup{v.released.Next(), h.expires}
		}
		if len(t.leases) > t.limit && r.Statuses[i] == Granted { // over the limit: undo the lease just granted
			v.holders = nil
			r.Statuses[i] = Denied
		}
		t.dropIfUnused(v.hash, v.loadLease, now)
	}
	return r, next
}

// view returns the state of a key, after revoking the holders that expired or whose value is stale.
func (t *loadTable) view(k *keySet, key string, now time.Time) keyView {
	v := keyView{hash: k.hash(key), now: now}
	var state fsm.KeyState
	v.loadLease = t.leases[v.hash]
	if v.loadLease == nil {
		v.loadLease = new(loadLease)
		v.tracking, state = t.state.History.Track(k.Map, key)
		t.leases[v.hash] = v.loadLease
	} else {
		state = t.state.History.Key(k.Map, key)
	}
	v.changedVersion = state.Changed
	v.removedVersion = state.Removed
	v.groupVersion = state.Now
	switch e := state.Value; {
	case e == nil || t.isExpired(e.Expiry()):
	case k.Format.CanRead(e.Format()):
		v.entryVersion = e.Version()
	default:
		v.foreign = Entry{e.Version(), e.Format()}
	}
	v.revoke(func(h holder) bool { return !now.Before(h.expires) || h.since < v.changedVersion })
	return v
}

func (t *loadTable) dropIfUnused(hash uint64, l *loadLease, now time.Time) {
	if !now.Before(l.lastAbsentLoad.expires) && !slices.ContainsFunc(l.holders, func(h holder) bool {
		return now.Before(h.expires)
	}) {
		l.tracking.Stop()
		delete(t.leases, hash)
	}
}

// sweep removes the leases of dead nodes, and the backoffs of entries that are no longer read.
func (t *loadTable) sweep(now time.Time) {
	if now.Sub(t.lastSweep) < loadTTL {
		return
	}
	t.lastSweep = now
	for hash, l := range t.leases {
		t.dropIfUnused(hash, l, now)
	}
	maps.DeleteFunc(t.backoffs, func(_ uint64, b backoff) bool { return b.expires < now.UnixNano() })
}

// revoke removes the matching holders. If there were any, it wakes the requests that are waiting for the
// lease.
func (l *loadLease) revoke(match func(holder) bool) {
	if slices.ContainsFunc(l.holders, match) {
		if match(l.holders[0]) && len(l.holders) > 1 {
			l.promotedAt = time.Now()
		}
		l.holders = slices.DeleteFunc(l.holders, match)
		l.released.Broadcast()
	}
}

// find returns the holder in the same process as o, or nil.
func (l *loadLease) find(o owner) *holder {
	if i := slices.IndexFunc(l.holders, func(h holder) bool { return h.process == o.process }); i >= 0 {
		return &l.holders[i]
	}
	return nil
}

func (v keyView) hasEntryOtherThan(version uint64) bool {
	return v.entryVersion != 0 && v.entryVersion != version
}

func (v keyView) grant() *holder {
	v.holders = append(v.holders, holder{v.requester, v.groupVersion, v.now, v.now.Add(loadTTL)})
	v.lastAbsentLoad = holder{}
	return &v.holders[len(v.holders)-1]
}

// acquire serves the first request of a load.
func (t *loadTable) acquire(q *acquire, process uint64) Result {
	isRefresh := q.MaxBackoff != 0
	r, _ := t.decide(&q.keySet, process, true, func(i int, v keyView) (Status, *holder) {
		old := q.Old.at(i)
		if v.hasEntryOtherThan(old) || (isRefresh && v.entryVersion != old) {
			return Found, nil
		}
		v.revoke(func(h holder) bool { return v.now.Sub(h.start) >= q.MaxAge })
		// A process never waits for its own lease. If it still holds the lease, it is taking over from a slow or
		// abandoned load, or this request has overtaken that load's release request.
		if h := v.find(v.requester); h != nil {
			h.owner = v.requester
			h.expires = v.now.Add(loadTTL)
			return Granted, nil
		}
		if len(v.holders) > 0 {
			return Busy, nil
		}
		// A refresh of a node-local value has no entry to replace, and each node needs its own.
		if isRefresh && old != 0 && !t.admitRefresh(v, q.MaxBackoff) {
			return Busy, nil
		}
		v.grant()
		return Granted, nil
	})
	return r
}

// admitRefresh reports whether an entry may be refreshed now. It doubles the backoff in advance, so that
// the backoff applies even if the node dies before it can report a failure.
func (t *loadTable) admitRefresh(v keyView, maxBackoff time.Duration) bool {
	b, known := t.backoffs[v.hash]
	if !known && len(t.backoffs) >= backoffsPerLease*t.limit {
		for hash := range t.backoffs { // evicts a random one
			delete(t.backoffs, hash)
			break
		}
	}
	if b.version != v.entryVersion {
		b = backoff{version: v.entryVersion, delay: minBackoff / 2}
	} else if v.now.UnixNano() < b.next {
		return false
	}
	const year = 365 * 24 * time.Hour // keeps the sums below from overflowing
	b.delay = max(min(2*b.delay, maxBackoff, year), 1)
	b.next = v.now.Add(b.delay - rand.N(b.delay)/2).UnixNano()
	b.expires = v.now.Add(2*b.delay + time.Minute).UnixNano()
	t.backoffs[v.hash] = b
	return true
}

// await serves a long poll for keys whose leases other nodes hold. cutoff is when the requesting node
// started to wait. It does not wait for loads that started after cutoff. Otherwise it could wait forever
// for a key that is invalidated more often than a load can complete.
func (t *loadTable) await(q *awaitRequest, process uint64, cutoff time.Time) (Result, wakeup) {
	return t.decide(&q.keySet, process, true, func(i int, v keyView) (Status, *holder) {
		switch h := v.find(v.requester); {
		case v.hasEntryOtherThan(q.Old.at(i)):
			return Found, nil
		case h != nil && h.owner == v.requester: // the previous response was lost
			return Granted, nil
		case !v.lastAbsentLoad.expires.Before(cutoff.Add(loadTTL)) && v.lastAbsentLoad.since >= v.changedVersion:
			// A load that found no value finished after cutoff, and the key has not changed since it started.
			return Absent, nil
		case len(v.holders) == 0:
			v.grant()
			return Granted, nil
		case v.holders[0].start.After(cutoff) || v.promotedAt.After(cutoff):
			return Denied, nil
		case !q.Hedge || h != nil:
		case len(v.holders) == 1:
			v.grant()
			return Granted, nil
		case v.now.Sub(v.holders[1].start) >= q.MaxAge: // both loads may hang
			v.holders = v.holders[:1]
			v.grant()
			return Granted, nil
		}
		return Busy, &v.holders[0]
	})
}

// renew extends the leases of a load. If restore is set, it also grants those that the table lacks, for
// example after a leader change. A restored lease keeps the age that the sender reports. Otherwise a
// hanging load would block its key for another MaxAge.
func (t *loadTable) renew(q *renewRequest, process uint64, restore bool) (Result, wakeup) {
	return t.decide(&q.keySet, process, false, func(_ int, v keyView) (Status, *holder) {
		h := v.find(v.requester)
		switch {
		case v.entryVersion > q.Since && v.removedVersion <= q.Since:
			return Found, nil
		case v.changedVersion > q.Since:
			return Denied, nil
		case h == nil && restore && len(v.holders) < 2:
			h = v.grant()
			h.start = v.now.Add(-q.Age)
		case h == nil || h.owner != v.requester:
			return Denied, nil
		}
		h.expires = v.now.Add(loadTTL)
		return Granted, h
	})
}

// release releases the lease on each key in q, if the load that q names for that key holds it.
func (t *loadTable) release(q *release, process uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	for i, key := range q.Keys {
		hash := q.hash(key)
		by := owner{process, q.IDs[i]}
		if b, ok := t.backoffs[hash]; ok && t.state.History.Key(q.Map, key).Changed > b.version {
			delete(t.backoffs, hash) // the refresh succeeded
		}
		l := t.leases[hash]
		if l == nil {
			continue
		}
		isAbsent := len(q.Absent) > 0 && q.Absent[i]
		if h := l.find(by); h != nil && h.owner == by && isAbsent {
			l.lastAbsentLoad = *h
			l.lastAbsentLoad.expires = now.Add(loadTTL)
		}
		l.revoke(func(h holder) bool { return h.owner == by })
		t.dropIfUnused(hash, l, now)
	}
}

// Changes returns when keys last changed, according to lookup.
func Changes(keys []string, lookup func(key string) fsm.KeyState) (r Result) {
	r.Changed = make([]uint64, len(keys))
	r.Removed = make([]uint64, len(keys))
	for i, key := range keys {
		state := lookup(key)
		r.Changed[i] = state.Changed
		r.Removed[i] = state.Removed
		if i == 0 {
			r.Version = state.Now
		}
	}
	return r
}

var seed = maphash.MakeSeed()

func hashOf(name, key string) uint64 { return maphash.Comparable(seed, [2]string{name, key}) }
