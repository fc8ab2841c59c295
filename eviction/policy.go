package eviction

// Item is the constraint for the entries that a policy orders. It is implemented by a pointer type.
type Item[E any] interface {
	comparable
	// Hook returns the entry's embedded hook.
	Hook() *Hook[E]
	// Hash returns a hash of the entry's key, which must be the same on all nodes. It is called
	// only when the entry is added, considered for eviction or evicted, so it need not be cached.
	Hash() uint64
	// Cost returns the number of bytes that the entry counts against the memory budget. It may
	// change only between a call to Resize and the next call to the policy.
	Cost() int64
}

// A Policy orders the entries of one map for eviction. It is not safe for concurrent use.
type Policy[E Item[E]] interface {
	// Add inserts e as the newest entry.
	Add(e E)

	// Restore inserts an entry from a snapshot. All entries must be restored in their original
	// insertion order, before any other method is called.
	Restore(e E)

	// Resize notifies the policy that the cost of e is about to change by the given number of
	// bytes.
	Resize(e E, by int64)

	// Remove removes an entry that was deleted, expired or cleared. It does nothing if e belongs to
	// no policy.
	Remove(e E)

	// Evict removes an entry that the log names as a victim. It does nothing if e belongs to no
	// policy.
	//
	// If another node selected e, older entries may still precede it in its queue. That node
	// skipped them, so Evict reinserts up to 64 of them as well.
	Evict(e E)

	// Victims yields eviction candidates, best first, until the caller stops or all entries have
	// been yielded. A yielded entry leaves its queue and remains a victim until it is evicted,
	// removed or read. Each call first yields the remaining victims of earlier calls.
	//
	// The caller must not continue the iteration after calling a method that modifies the policy,
	// other than Oldest.
	Victims(yield func(e E) bool)

	// Oldest returns the time, according to Config.Clock, at which the oldest entry was added or
	// last reinserted. It returns false if the policy is empty. When several maps compete for
	// memory, evict from the one whose oldest entry has the highest age, multiplied by Penalty.
	//
	// Victims are considered only if no other entries remain, so the time advances as Victims
	// yields.
	Oldest() (at uint64, ok bool)

	// Penalty returns the factor, from 1 to 32, by which the policy's entries count as older than
	// those of other maps. It exceeds 1 only after the policy has evicted more entries than it
	// holds, and few of them were reused. It keeps a scan of one map from flushing the others.
	Penalty() float64

	// Len returns the number of entries, including victims.
	Len() int
}

// Config configures a policy. The zero value is valid.
type Config struct {
	// Clock returns a monotonic logical time. Any counter will do, such as the number of writes,
	// which is the same on all nodes. If Clock is nil, Oldest reports time 0.
	Clock func() uint64

	// Remote optionally supplies the reads made on other nodes, and may be shared by several
	// policies. A policy consumes each remote read once and counts it like a local one.
	Remote *RemoteReads
}

const (
	// maxSkips limits how many recently read entries a policy reinserts to find one victim, and how many a
	// follower reinserts when it evicts that victim. This bounds the time spent under the caller's lock,
	// even if all entries are read constantly.
	maxSkips = 64
	// maxOldestSkips is the corresponding limit for Oldest.
	maxOldestSkips = 8
)

// base holds the state common to all policies.
type base[E Item[E]] struct {
	Config
	victims   list[E]
	additions uint32 // number of additions, wrapping around; see samples.add
	samples   samples
	entries   int
	reuse     reuse
}

// Penalty implements [Policy].
func (b *base[E]) Penalty() float64 { return b.reuse.penalty() }

// Len implements [Policy].
func (b *base[E]) Len() int { return b.entries }

func (b *base[E]) now() uint64 {
	if b.Clock == nil {
		return 0
	}
	return b.Clock()
}

// takeReads returns an entry's local and remote read count, and clears the remote count.
func (b *base[E]) takeReads(e E) uint32 {
	n := e.Hook().mark.Load() & readsMask
	if b.Remote.Len() > 0 {
		n += uint32(b.Remote.Take(e.Hash()))
	}
	return min(n, maxReads)
}

// recordAddition updates the policy's counters for a new entry, and initializes the entry's age.
func (b *base[E]) recordAddition(e E) {
	b.additions++
	b.entries++
	b.resetAge(e, 0)
}

// resetAge gives e the age of a new entry and sets its read count.
func (b *base[E]) resetAge(e E, reads uint32) {
	h := e.Hook()
	b.additions = b.samples.add(b.additions, b.now(), b.entries)
	h.setAdditions(b.additions)
	h.setReads(reads)
}

// age returns the number of additions since an entry was added or last reinserted.
func (b *base[E]) age(e E) uint32 { return (b.additions - e.Hook().additions()) & countMask }

// queuedAt returns the clock reading when e was added or last reinserted.
func (b *base[E]) queuedAt(e E) uint64 { return b.samples.at(b.age(e), b.additions) }

// oldestTime returns the clock reading of the oldest entry in l, or false if l is empty.
func (b *base[E]) oldestTime(l *list[E]) (at uint64, ok bool) {
	if l.len == 0 {
		return 0, false
	}
	return b.queuedAt(l.oldest), true
}

// leaderSkipped reports whether the eviction of e implies that the leader skipped oldest, the head of the
// same queue. It returns false if e is much newer than oldest, because the more likely cause is then that
// the leader's and the follower's orders differ:
//  1. The leader reinserts a, selects other victims, and adds b. Its order is a, b.
//  2. A follower adds b, and reinserts a when one of the victims is evicted. Its order is b, a.
//  3. a is evicted. The follower reinserts b, which becomes its newest entry.
//  4. b is evicted, although the leader skipped none of the entries that precede it on the follower.
func (b *base[E]) leaderSkipped(oldest, e E) bool {
	return oldest != e && b.age(oldest)/2 <= b.age(e)
}

// addVictim adds e, which has just left the origin queue, to the victims. It clears the reads that the
// policy has already considered.
func (b *base[E]) addVictim(e E, origin queueID) {
	b.victims.push(e, victimQueue)
	h := e.Hook()
	h.setOrigin(origin)
	h.setReads(0)
}

// reclaim removes e from the victims if it was read after being selected, and reports whether it did. The
// caller then reinserts e.
func (b *base[E]) reclaim(e E) bool {
	reads := b.takeReads(e)
	if reads == 0 {
		return false
	}
	b.victims.remove(e)
	b.reuse.recordRead(b.entries)
	b.resetAge(e, 0)
	return true
}
