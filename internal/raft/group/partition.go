package group

import (
	"math"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
)

// partitionCommitNoticeDelay is how long the queue of a partition must stay empty before the followers are
// sent a separate notice of the last commit. The next append carries the commit index anyway.
const partitionCommitNoticeDelay = time.Millisecond

// partitionRole is the [role] of a partition group.
type partitionRole struct {
	clock         *clock.Clock
	metadataState *fsm.Machine
	localGroups   *localGroups
}

// NextTimestamp implements [proposer.Role]. It does not advance the clock.
func (p *partitionRole) NextTimestamp(applied int64) int64 { return max(applied, p.clock.Now(), 1) }

// TimestampDue implements [proposer.Role]. The followers learn the time from the metadata group.
func (*partitionRole) TimestampDue(int64) int64 { return math.MaxInt64 }

// ExpiryGroups implements [proposer.Role]. The cache entries of a node's partitions usually expire at the same time,
// so they share one rate limit.
func (p *partitionRole) ExpiryGroups() int { return max(p.localGroups.countPartitionReplicas(), 1) }

// AwaitsCommit implements [proposer.Role]. The leader sends the results.
func (*partitionRole) AwaitsCommit(uint64) bool { return false }

// CommitNoticeDelay implements [proposer.Role]. A node has many partitions, so the notices are worth saving.
func (*partitionRole) CommitNoticeDelay() time.Duration { return partitionCommitNoticeDelay }

// nextProtocolVersion adopts the version of the metadata group, with one exception: it does not downgrade if
// this node's metadata state is older than the partition's last version change. Suppose that a partition
// leader upgrades the partition and crashes. The next leader may not have applied the upgrade in the
// metadata group yet, and must not undo it.
func (p *partitionRole) nextProtocolVersion(current, _ uint8, changedAt int64) uint8 {
	version := p.metadataState.ProtocolVersion()
	if version >= current {
		return version
	}
	latest, metadataTime := p.metadataState.ProtocolVersionAndClock()
	if latest != version || metadataTime <= changedAt {
		return current
	}
	return version
}
