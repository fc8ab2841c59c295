package group

import (
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

// A timekeeper sets the cluster clock from the timestamps that a replica of the metadata group applies.
type timekeeper struct {
	replica *Replica

	leaderCommit atomic.Pointer[commitSample] // nil until a leader has reported its commit index
	caughtUp     atomic.Bool                  // applied timestamps may set the clock; see recordApplied
}

// observeSnapshot raises the lower bound of the clock to the timestamp of an installed snapshot.
func (k *timekeeper) observeSnapshot(timestamp int64) {
	if k.caughtUp.Load() {
		k.replica.Clock().RaiseFloor(timestamp)
	} else {
		k.observeOldTimestamp(timestamp)
	}
}

// observe updates the clock from the timestamp of an applied log entry.
//
// While this node catches up, it applies log entries that may be arbitrarily old; see recordApplied. Treating
// their timestamps as the current time would make expired cache entries visible.
func (k *timekeeper) observe(timestamp int64, index, term uint64) {
	r := k.replica
	recent := k.recordApplied(index, term)
	if !recent {
		k.observeOldTimestamp(timestamp)
		return
	}
	r.State().Visibility.FinishReplay() // first, because a node that knows the time counts as readable
	if term == r.currentTerm() {
		k.warnIfAhead(timestamp)
		r.Clock().Observe(timestamp)
	} else {
		r.Clock().ObservePreviousTerm(timestamp)
	}
}

// observeOldTimestamp uses a timestamp that may be arbitrarily old as a lower bound of the cluster time. A replica on
// disk ignores it, because the node may have been down for a long time since it was logged.
func (k *timekeeper) observeOldTimestamp(timestamp int64) {
	if !k.replica.IsDurable() {
		k.replica.Clock().RaiseFloor(timestamp)
	}
}

// maxClockSkew is how far the leader's timestamp may be ahead of the local clock before a warning is
// logged.
const maxClockSkew = time.Minute

// warnIfAhead logs a warning if the leader's timestamp is far ahead of the local clock. All nodes must
// follow the leader's timestamps, even if its clock is wrong.
func (k *timekeeper) warnIfAhead(timestamp int64) {
	if ahead := time.Duration(timestamp - k.replica.Clock().Now()); k.replica.Clock().Known() && ahead > maxClockSkew {
		k.replica.logger.Warn("leader's clock is ahead of the local clock; entries will expire early",
			"event", "leader_clock_ahead", "offset", ahead)
	}
}

// recordApplied records an applied log entry, and reports whether it is known to have been committed after this
// process started. That is the case if the entry is from the current term, and its index is above a commit index
// that the leader reported to this node. Once one entry is recent, all later ones are.
func (k *timekeeper) recordApplied(index, term uint64) (recent bool) {
	if k.caughtUp.Load() {
		return true
	}
	sample := k.leaderCommit.Load()
	if sample == nil || k.isStale(sample) {
		return false
	}
	if term != sample.Term || term != k.replica.currentTerm() || index <= sample.Index {
		return false
	}
	k.caughtUp.Store(true)
	return true
}

// commitSample is a term and commit index that a leader sent in response to a request from this node.
type commitSample struct {
	protocol.LogPosition
	receivedAt time.Duration // when it was received, as measured by clock.Source
}

// maxSampleAge is how long a commitSample stays valid. Without a limit, a node that is cut off from the
// network right after receiving a sample would later treat all log entries above the sampled index as
// recent, however old they are by then.
const maxSampleAge = 10 * time.Second

func (k *timekeeper) isStale(sample *commitSample) bool {
	return k.replica.Clock().Source.Elapsed()-sample.receivedAt > maxSampleAge
}

// recordLeaderCommit records a leader's commit index. The clock can be set only once this node has applied an
// entry above the recorded index; see recordApplied. A later sample would have a higher index and delay that, so
// the first sample of a term is kept until it is stale.
func (k *timekeeper) recordLeaderCommit(term, index uint64) {
	if sample := k.leaderCommit.Load(); sample == nil || sample.Term != term || k.isStale(sample) {
		now := k.replica.Clock().Source.Elapsed()
		k.leaderCommit.Store(&commitSample{protocol.LogPosition{Term: term, Index: index}, now})
	}
}
