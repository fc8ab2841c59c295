package proposer

import (
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

const (
	// maxOptionalBytes bounds the size of the waiting optional submissions. Beyond it, the oldest are skipped.
	maxOptionalBytes = 16 << 20
	// An optional submission is skipped after it has waited for maxOptionalWait plus maxOptionalRounds round
	// trips. Each round trip commits only one batch, so a burst takes longer over a distance, even on an idle link.
	maxOptionalWait   = 2 * time.Second
	maxOptionalRounds = 32
	// optionalDelay is the target for how much longer a batch takes because of its optional
	// submissions. It is half the timeout of a lease request, whose response shares the link.
	optionalDelay = 50 * time.Millisecond
	// minQuota is the smallest quota. It has room for any optional submission with more than one value.
	minQuota = command.OptionalBatchSize + 2<<10
	// maxQuotaGrowth limits the quota to this multiple of the size of the entry that it is estimated from.
	maxQuotaGrowth = 3
	// smallEntry is the size in bytes below which the time to commit an entry counts as one round trip.
	smallEntry = 4 << 10
	// roundTripTTL is how long a measured round trip may be the basis for holding submissions back.
	roundTripTTL = time.Second
	// maxTransferWait is how long optional submissions wait for a snapshot transfer. One slow node must not keep the
	// others from caching.
	maxTransferWait = 30 * time.Second
	// followerPollInterval is how often the proposer checks whether lagging followers have caught up. It polls,
	// because the wait also ends when the log has space again, or after one of several timeouts.
	followerPollInterval = 2 * time.Millisecond
)

// optionalStack holds the waiting optional submissions. On a full link, the newest go first: a queue would delay
// every value for as long as it may wait, and the popular keys would be loaded again and again in that time. On a
// link that is merely long, the oldest go first, so that none is skipped.
//
// It is safe for concurrent use.
type optionalStack struct {
	mu      sync.Mutex
	waiting []optionalSubmission // oldest first
	bytes   int
}

type optionalSubmission struct {
	submission
	arrival time.Time
}

func (o *optionalStack) push(s submission) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.waiting = append(o.waiting, optionalSubmission{s, time.Now()})
	o.bytes += s.size()
}

// removeExcess removes and returns the oldest submissions beyond maxOptionalBytes.
func (o *optionalStack) removeExcess() (removed []submission) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.waiting) > 1 && o.bytes > maxOptionalBytes {
		removed = append(removed, o.removeEnd(0))
	}
	return removed
}

// removeEnd removes and returns o.waiting[i], which must be the first or the last.
func (o *optionalStack) removeEnd(i int) submission {
	s := o.waiting[i].submission
	o.waiting[i] = optionalSubmission{}
	if i == 0 {
		o.waiting = o.waiting[1:]
	} else {
		o.waiting = o.waiting[:i]
	}
	o.bytes -= s.size()
	return s
}

// removeOlder removes and returns the submissions that have waited for at least age.
func (o *optionalStack) removeOlder(age time.Duration) (removed []submission) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.waiting) > 0 && time.Since(o.waiting[0].arrival) >= age {
		removed = append(removed, o.removeEnd(0))
	}
	return removed
}

// pop removes the newest or oldest submissions that fit in room bytes, and returns them in their order of arrival.
func (o *optionalStack) pop(room int, atLeastOne, oldestFirst bool) (taken []submission) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.waiting) > 0 {
		next := len(o.waiting) - 1
		if oldestFirst {
			next = 0
		}
		room -= o.waiting[next].size()
		if room < 0 && (len(taken) > 0 || !atLeastOne) {
			break
		}
		taken = append(taken, o.removeEnd(next))
	}
	if !oldestFirst {
		slices.Reverse(taken)
	}
	return taken
}

func (o *optionalStack) size() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.bytes
}

// commitTimes tells latency from a lack of bandwidth, by comparing how long small and large entries take to commit.
type commitTimes struct {
	roundTrip  time.Duration // the commit time of the last small entry
	measuredAt time.Time     // when roundTrip was measured
	largeSize  int           // the size of the last other entry
	largeTime  time.Duration // its commit time
}

func (c *commitTimes) record(size int, took time.Duration) {
	if size < smallEntry {
		c.roundTrip = took
		c.measuredAt = time.Now()
		return
	}
	c.largeSize = size
	c.largeTime = took
	c.roundTrip = min(c.roundTrip, took)
}

// quota returns how many bytes of optional submissions a batch may hold.
func (c *commitTimes) quota() int {
	transmission := max(c.largeTime-c.roundTrip, time.Microsecond)
	bytes := int64(c.largeSize) * int64(optionalDelay) / int64(transmission)
	bytes = min(bytes, maxQuotaGrowth*int64(c.largeSize))
	return int(min(max(bytes, minQuota), maxBatchBytes))
}

// isLatencyBound reports whether a commit waits mostly for the distance, not for bandwidth. A large entry can take a
// second round trip while the connections' windows are opening.
func (c *commitTimes) isLatencyBound() bool { return c.largeTime < 3*c.roundTrip }

// needsRoundTrip reports whether the quota holds back some of the waiting bytes, perhaps only because the round
// trip has become longer since it was measured.
func (c *commitTimes) needsRoundTrip(waiting int) bool {
	return c.quota() < min(waiting, maxBatchBytes) && time.Since(c.measuredAt) > roundTripTTL
}

// nextBatch removes the submissions for the next batch from the queues. Optional ones get the room that the others
// leave, up to the quota.
func (l *leadership) nextBatch() []submission {
	rejectAll(l.optional.removeOlder(maxOptionalWait+maxOptionalRounds*l.commits.roundTrip), command.Skipped)
	oldestFirst := l.commits.isLatencyBound()
	if l.largeIsNext {
		l.largeIsNext = false
		if large := l.optional.pop(0, true, oldestFirst); len(large) > 0 {
			return large
		}
	}
	batch, room := l.dequeueBatch()
	waiting := l.optional.size()
	if waiting == 0 || room <= 0 {
		return batch
	}
	yields := l.trackLogSpace()
	if yields {
		return batch
	}
	behind := l.followers.trackLag()
	if behind {
		return batch
	}
	if len(batch) == 0 && l.commits.needsRoundTrip(waiting) {
		l.commits.measuredAt = time.Now() // try only once, even if victims make the entry large
		l.timestampRequested.Store(true)
		return nil
	}
	optional := l.optional.pop(min(room, l.commits.quota()), len(batch) == 0, oldestFirst)
	// A value above the quota gets a batch of its own. Other writes thus wait for at most one such value, and a
	// trickle of them does not starve it.
	l.largeIsNext = len(optional) == 0 && batchBytes(batch) < l.commits.quota()
	return append(batch, optional...)
}

// trackLogSpace records since when the log is scarce. It reports whether optional submissions must wait, because they
// would fill the log and so abort a snapshot transfer. No node could join a full cache during a burst of misses
// otherwise.
func (l *leadership) trackLogSpace() (yields bool) {
	if !l.cfg.Space.IsScarce() {
		l.logScarceSince = time.Time{}
		return false
	}
	if l.logScarceSince.IsZero() {
		l.logScarceSince = time.Now()
	}
	return time.Since(l.logScarceSince) < maxTransferWait
}

// optionalBytes returns the size of the optional submissions in batch.
func optionalBytes(batch []submission) (bytes int) {
	for _, s := range batch {
		if s.ops.Optional {
			bytes += s.size()
		}
	}
	return bytes
}
