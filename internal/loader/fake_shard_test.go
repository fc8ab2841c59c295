package loader

import (
	"context"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	entries "github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// A fakeShard is a Raft group as the node under test sees it: the leader's log, a replica that may lag behind, and
// the leader's leases. The test plays the other nodes, through the unexported methods.
type fakeShard struct {
	replicated bool // lookups read the replica, instead of querying the leader
	changed    wait.Signal

	mu sync.Mutex // guards the fields below
	faults
	log     []change // the version of a change is its index
	applied uint64   // the replica's version
	leases  map[string]*leaseState

	lastLoadEnd time.Time // of the last store that was applied

	gapEnd, checkInsEnd int64 // 0 if there is no gap, or if all processes keep checking in
	validations         map[entryID]entries.Validation
}

type entryID struct {
	key               string
	version, installs uint64
}

// faults are the conditions under which a shard runs. The zero value is a healthy shard.
type faults struct {
	outage       uint64 // the node knows that it has no leader
	unresponsive bool   // the leader does not respond, but the node has not noticed yet
	joining      bool   // the node belongs to no cluster yet
	lagging      bool   // the replica applies nothing
	noReplica    bool   // the node does not hold the partition
	installs     uint64 // how many snapshots the replica has installed
	dataLosses   uint64 // how often the group has lost all its entries

	pendingKey, pendingTag string // this node has invalidated them, and the group has not applied that yet

	responseDelay time.Duration // how long the response to a poll waits to be processed

	storeDelay time.Duration // how long a store takes to reach the leader
	storeErr   error
	collisions int // how many more stores fail because another key is removed while they are in flight
}

// A change is a write of one key, or an invalidation of tags.
type change struct {
	group.Entry
	removes     bool
	invalidates command.Tags
}

func newFakeShard(replicated bool) *fakeShard {
	// The loader takes version 0 for unknown, so the group starts at 1.
	return &fakeShard{replicated: replicated, log: make([]change, 2), applied: 1, leases: map[string]*leaseState{},
		validations: map[entryID]entries.Validation{}}
}

// update calls f with mu held, and wakes the requests that wait for a change.
func (s *fakeShard) update(f func()) {
	defer s.changed.Broadcast()
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	if !s.lagging {
		s.applied = s.latest()
	}
}

// play is update for a step of the test. It returns when the node has reacted.
func (s *fakeShard) play(f func()) {
	s.update(f)
	synctest.Wait()
}

// read calls f with the shard's mutex held.
func read[T any](s *fakeShard, f func() T) T {
	s.mu.Lock()
	defer s.mu.Unlock()
	return f()
}

// await waits until done, which it calls with mu held, returns true. It reports false on timeout.
func (s *fakeShard) await(ctx context.Context, timeout time.Duration, done func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return s.changed.Await(ctx, func() bool { return read(s, done) })
}

// reachLeader reports whether the leader responds in time.
func (s *fakeShard) reachLeader(ctx context.Context, timeout time.Duration) bool {
	if timeout <= 0 || s.Outage() != 0 {
		return false
	}
	return s.await(ctx, timeout, func() bool { return !s.unresponsive })
}

func (s *fakeShard) isLagging() bool { return read(s, func() bool { return s.lagging }) }

func (s *fakeShard) inject(f faults) { s.play(func() { s.faults = f }) }

func (s *fakeShard) heal() {
	s.play(func() {
		s.faults = faults{}
		s.checkInsEnd = 0
	})
}

func (s *fakeShard) set(key, value string) { s.setWithSchema(key, value, ownSchema) }

func (s *fakeShard) setWithSchema(key, value string, schema uint32) {
	e := group.Entry{Key: key, Bytes: []byte(value), Format: formatOf(schema)}
	s.play(func() { s.append(change{Entry: e}) })
}

func (s *fakeShard) remove(key string) {
	s.play(func() { s.append(change{Entry: group.Entry{Key: key}, removes: true}) })
}

func (s *fakeShard) invalidateTag(tag string) {
	s.play(func() { s.append(change{invalidates: tagsOf(tag)}) })
}

// recordGap plays a crash. Unlike a real gap, it does not count as a change of the keys.
func (s *fakeShard) recordGap() {
	s.play(func() { s.gapEnd = time.Now().UnixNano() })
	sleep(1)
}

// loseLeader starts an outage, during which no check-in arrives.
func (s *fakeShard) loseLeader() {
	s.play(func() {
		s.outage = 1
		s.checkInsEnd = time.Now().UnixNano()
	})
}

// The methods from here to Version require mu.

func (s *fakeShard) latest() uint64 { return uint64(len(s.log) - 1) }

// visible returns the version that this node's reads see.
func (s *fakeShard) visible() uint64 {
	if s.replicated {
		return s.applied
	}
	return s.latest()
}

func (s *fakeShard) append(c change) {
	c.Version = s.latest() + 1
	c.Birth = uint64(time.Now().UnixNano())
	s.log = append(s.log, c)
}

// keyAt returns a key's entry at a version, and the versions of its last change and of its last removal.
func (s *fakeShard) keyAt(key string, version uint64) (e group.Entry, changed, removed uint64) {
	for _, c := range s.log[:version+1] {
		switch {
		case c.Key == key && !c.removes:
			e = c.Entry
			changed = c.Version
		case c.Key == key, overlap(c.invalidates, e.Tags):
			e = group.Entry{}
			changed, removed = c.Version, c.Version
		}
	}
	e.Key = key
	return e, changed, removed
}

// mayHaveChanged reports whether a conditional write of key fails. The state machine's absent keys share version
// slots, and here they all share one.
func (s *fakeShard) mayHaveChanged(key string, since uint64) bool {
	e, changed, _ := s.keyAt(key, s.latest())
	isLaterRemoval := func(c change) bool { return c.removes && c.Version > since }
	return changed > since || (!e.Found() && slices.ContainsFunc(s.log, isLaterRemoval))
}

// firstInvalidation returns the first version in (since, until] that invalidates one of the tags, or 0.
func (s *fakeShard) firstInvalidation(tags command.Tags, since, until uint64) uint64 {
	for _, c := range s.log[:until+1] {
		if c.Version > since && overlap(c.invalidates, tags) {
			return c.Version
		}
	}
	return 0
}

// Version implements [replica]. The remaining exported methods implement [shard].
func (s *fakeShard) Version() uint64 { return read(s, func() uint64 { return s.applied }) }

func (s *fakeShard) Err() error     { return nil }
func (s *fakeShard) Outage() uint64 { return read(s, func() uint64 { return s.outage }) }
func (s *fakeShard) DataID() uint64 { return s.Period().DataID }

func (s *fakeShard) Period() local.Period {
	f := read(s, func() faults { return s.faults })
	p := local.Period{DataID: 1 + f.dataLosses, Installs: f.installs, Outage: f.outage, HasReplica: !f.noReplica}
	if f.joining {
		p.DataID = 0
	}
	return p
}

func (s *fakeShard) IsReplaced(key string, version uint64) bool {
	return s.lookUp(key).Version != version
}

func (s *fakeShard) History() kv.History {
	if s.Outage() == 0 {
		return s
	}
	return read(s, func() *fakeShard { return &fakeShard{replicated: true, log: s.log, applied: s.applied} })
}

func (s *fakeShard) PrecedesGap(stored int64) bool {
	return read(s, func() bool { return stored <= s.gapEnd })
}

func (s *fakeShard) Peek(key string) (group.Entry, bool) {
	e := s.lookUp(key)
	return e, e.Found() && s.Period().HasReplica
}

func (s *fakeShard) Validation(e group.Entry) entries.Validation {
	return read(s, func() entries.Validation { return s.validations[entryID{e.Key, e.Version, s.installs}] })
}

func (s *fakeShard) SetValidation(e group.Entry, v entries.Validation) {
	s.update(func() {
		if !s.noReplica {
			s.validations[entryID{e.Key, e.Version, s.installs}] = v
		}
	})
}

func (s *fakeShard) NewLeases(time.Duration) leases { return fakeLeases{s} }

func (s *fakeShard) CatchUp(ctx context.Context, timeout time.Duration, index uint64) bool {
	return s.await(ctx, timeout, func() bool { return s.visible() >= index })
}

func (s *fakeShard) Hides(key string) bool {
	return read(s, func() bool { return s.pendingKey == key })
}

func (s *fakeShard) HidesTags(tags command.Tags) bool {
	return read(s, func() bool { return s.pendingTag != "" && overlap(tagsOf(s.pendingTag), tags) })
}

func (s *fakeShard) AwaitRemovals(ctx context.Context, deadline time.Time, keys []string) bool {
	return s.await(ctx, time.Until(deadline), func() bool { return !slices.Contains(keys, s.pendingKey) })
}

func (s *fakeShard) AwaitTagRemovals(ctx context.Context, deadline time.Time) bool {
	return s.await(ctx, time.Until(deadline), func() bool { return s.pendingTag == "" })
}

func (s *fakeShard) Track(string) (fsm.Tracking, uint64) { return fsm.Tracking{}, s.Version() }

func (s *fakeShard) Changes(ctx context.Context, timeout time.Duration, keys []string) (r lease.Result) {
	if !s.replicated && !s.reachLeader(ctx, timeout) {
		return r
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r.Version = s.visible()
	for _, key := range keys {
		_, changed, removed := s.keyAt(key, r.Version)
		r.Changed = append(r.Changed, changed)
		r.Removed = append(r.Removed, removed)
	}
	return r
}

func (s *fakeShard) LatestChanges(ctx context.Context, timeout time.Duration, keys []string,
	_ bool) (lease.Result, bool) {
	if !s.reachLeader(ctx, timeout) {
		return s.Changes(ctx, 0, keys), false
	}
	caughtUp := s.CatchUp(ctx, timeout, read(s, s.latest))
	return s.Changes(ctx, timeout, keys), caughtUp
}

func (s *fakeShard) CheckTags(ctx context.Context, timeout time.Duration, checks []*kv.TagCheck) {
	if !s.replicated && !s.reachLeader(ctx, timeout) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range checks {
		c.Now = s.visible()
		c.First = s.firstInvalidation(c.Tags, c.Since, c.Now)
	}
}

func (s *fakeShard) SetIfUnchanged(ctx context.Context, values []kv.Loaded, since, tagsSince uint64,
	loadEnd node.Moment, _ command.TTL) (skipped, failed int, err error) {
	if len(values) == 0 {
		return 0, 0, nil
	}
	f := read(s, func() faults { return s.faults })
	time.Sleep(f.storeDelay)
	if f.storeErr != nil {
		return 0, len(values), f.storeErr
	}
	if !s.reachLeader(ctx, cacheTimeout) {
		return 0, len(values), errs.ErrTimeout
	}
	s.update(func() {
		if s.collisions > 0 {
			s.collisions--
			skipped = len(values)
			return
		}
		s.lastLoadEnd = loadEnd.At
		for _, v := range values {
			if s.mayHaveChanged(v.Key, since) || s.firstInvalidation(v.Tags, tagsSince, s.latest()) != 0 {
				skipped++
				continue
			}
			e := group.Entry{Key: v.Key, Bytes: v.Bytes, Tags: v.Tags, Format: formatOf(ownSchema)}
			s.append(change{Entry: e, removes: v.TTL == command.Remove})
		}
	})
	return skipped, 0, nil
}

// lookUp returns the entry that this node's reads find, without waiting.
func (s *fakeShard) lookUp(key string) group.Entry {
	e := read(s, func() group.Entry {
		e, _, _ := s.keyAt(key, s.visible())
		return e
	})
	if s.Hides(key) || s.HidesTags(e.Tags) {
		return group.Entry{Key: key}
	}
	return e
}

func tagsOf(names ...string) command.Tags { return command.NewTags(names) }

func overlap(a, b command.Tags) bool {
	for i := range a.Len() {
		for j := range b.Len() {
			if a.Hash(i) == b.Hash(j) {
				return true
			}
		}
	}
	return false
}
