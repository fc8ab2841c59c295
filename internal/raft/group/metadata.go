package group

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/raft/proposer"
)

// metadataRole is the [role] of the metadata group, which spans all members. It is an ordinary Raft group, and it keeps
// the cluster time. See [partitionRole] for the differences.
type metadataRole struct {
	origin uint64
	clock  *clock.Clock
}

// NextTimestamp implements [proposer.Role]. It advances the clock.
func (m *metadataRole) NextTimestamp(applied int64) int64 { return m.clock.NextTimestamp(applied) }

// TimestampDue implements [proposer.Role].
func (*metadataRole) TimestampDue(last int64) int64 { return last + proposer.TimestampInterval }

// ExpiryGroups implements [proposer.Role].
func (*metadataRole) ExpiryGroups() int { return 1 }

// AwaitsCommit implements [proposer.Role]. A follower learns its results by applying the batch.
func (m *metadataRole) AwaitsCommit(origin uint64) bool { return origin != m.origin }

// CommitNoticeDelay implements [proposer.Role].
func (*metadataRole) CommitNoticeDelay() time.Duration { return 0 }

func (*metadataRole) nextProtocolVersion(_, proposed uint8, _ int64) uint8 { return proposed }
