package lease

import (
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"time"
)

// maxClaims is the maximum number of claims on one node. Each takes about 200 bytes.
const maxClaims = 32 << 10

// subject identifies a claim.
type subject struct {
	group     uint16
	update    bool
	name, key string
}

// owner is a load, or a queue of updates, on one node.
type owner struct{ process, ticket uint64 }

// claim is the right to load or update one key.
type claim struct {
	holder       owner
	began, until time.Time     // until is zero after the end
	since        uint64        // the version of the group when the holder began
	queue        []owner       // that wait for an update, in the order of their requests
	changed      chan struct{} // closed when the claim may have become free; nil: nobody waits

	last ending // of a load
}

// ending is the end of a load that has stored no value.
type ending struct {
	verdict Verdict
	number  uint64 // among all endings; 0: there is none
	since   uint64
	at      time.Time
}

func (c *claim) isHeld() bool { return time.Now().Before(c.until) }

func (c *claim) grant(to owner, since uint64, hold time.Duration) {
	c.holder, c.since, c.began = to, since, time.Now()
	c.until = c.began.Add(hold)
}

func (c *claim) wake() {
	if c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
}

// obstacle is a claim for which a node has to wait.
type obstacle struct {
	changed <-chan struct{}
	until   time.Time // zero: it is another node's turn to take the claim
}

func (c *claim) obstacle() *obstacle {
	if c.changed == nil {
		c.changed = make(chan struct{})
	}
	if !c.isHeld() {
		return &obstacle{changed: c.changed}
	}
	return &obstacle{c.changed, c.until}
}

// table has the claims. It keeps hashes, so the size of a key makes no difference.
type table struct {
	seed maphash.Seed

	mu      sync.Mutex // guards the fields below, and the claims
	claims  map[uint64]*claim
	endings uint64
	swept   time.Time
}

func newTable() *table { return &table{seed: maphash.MakeSeed(), claims: make(map[uint64]*claim)} }

// find returns the claim to a subject, or nil. The caller holds mu.
func (t *table) find(s subject) *claim { return t.claims[maphash.Comparable(t.seed, s)] }

// add is find that creates a missing claim. It returns nil if the table is full.
func (t *table) add(s subject) *claim {
	if time.Since(t.swept) > loadHold { // the nodes of some claims have died
		t.swept = time.Now()
		maps.DeleteFunc(t.claims, func(_ uint64, c *claim) bool { return c.isUnused() })
	}
	hash := maphash.Comparable(t.seed, s)
	if t.claims[hash] == nil && len(t.claims) < maxClaims {
		t.claims[hash] = new(claim)
	}
	return t.claims[hash]
}

func (c *claim) isUnused() bool {
	return !c.isHeld() && len(c.queue) == 0 && (c.last.number == 0 || time.Since(c.last.at) > loadHold)
}

// changed tells the waiting nodes of a change of a claim. The caller holds mu.
func (t *table) changed(s subject, c *claim) {
	if c.wake(); c.isUnused() {
		delete(t.claims, maphash.Comparable(t.seed, s))
	}
}

// ended returns the number of the last ending.
func (t *table) ended() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.endings
}

// loader is a node that wants to load a value.
type loader struct {
	owner
	changed, now uint64 // the versions of the key's last change, and of the group
	maxAge       time.Duration
	waits        bool   // the node has found the key busy before
	ends         uint64 // the number of the last ending before that
}

// takeLoad claims a key for a load. A load that began before the key's last change does not count,
// because its value may be old.
func (t *table) takeLoad(s subject, l loader) (Verdict, *obstacle) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch c := t.add(s); {
	case c == nil:
		return Free, nil
	case l.waits && c.last.number > l.ends && c.last.since >= l.changed:
		return c.last.verdict, nil
	case c.isHeld() && c.holder != l.owner && c.since >= l.changed && time.Since(c.began) < l.maxAge:
		return Busy, c.obstacle()
	default:
		c.wake() // the former holder's end would wake nobody
		c.grant(l.owner, l.now, loadHold)
		return Claimed, nil
	}
}

// renewLoad extends a claim. A new leader learns of the claim in this way. The claim keeps its
// age, or a load that hangs would block its key again.
func (t *table) renewLoad(s subject, by owner, since uint64, age time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.add(s); c != nil && c.holder == by {
		c.until = time.Now().Add(loadHold)
	} else if c != nil && !c.isHeld() {
		c.grant(by, since, loadHold)
		c.began = c.began.Add(-age)
	}
}

// end ends a claim if the owner has it. The table remembers the verdicts Free and Absent for the
// nodes that wait, because they may be between two requests.
func (t *table) end(s subject, by owner, v Verdict) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.find(s)
	if c == nil || c.holder != by {
		return
	}
	if c.holder, c.until = (owner{}), (time.Time{}); v == Free || v == Absent {
		t.endings++
		c.last = ending{v, t.endings, c.since, time.Now()}
	}
	t.changed(s, c)
}

// takeUpdate claims a key for an update, first come first served. If it returns an obstacle, the
// owner is in the queue until it has the claim, or calls leave.
func (t *table) takeUpdate(s subject, by owner) (Verdict, *obstacle) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.add(s)
	if c == nil {
		return Free, nil
	}
	if !slices.Contains(c.queue, by) {
		c.queue = append(c.queue, by)
	}
	if c.isHeld() || c.queue[0] != by {
		return Busy, c.obstacle()
	}
	c.queue = slices.Delete(c.queue, 0, 1)
	c.grant(by, 0, updateHold)
	c.wake() // the others learn when this claim ends
	return Claimed, nil
}

// leave takes an owner out of the queue.
func (t *table) leave(s subject, by owner) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.find(s); c != nil {
		c.queue = slices.DeleteFunc(c.queue, func(o owner) bool { return o == by })
		t.changed(s, c)
	}
}

// isWanted reports whether a node has a claim, or waits for it.
func (t *table) isWanted(s subject) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.find(s)
	return c != nil && !c.isUnused()
}
