package proposer

import (
	"context"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// Config connects a Proposer to the rest of the node.
type Config struct {
	Log     Log
	Space   Space
	Limits  Limits
	Commits Commits
	Role    Role
	State   State
	Trigger *Trigger
	Clock   *clock.Clock
	Metrics *metrics.Node
	Logger  hclog.Logger
}

// Log is the Raft log, as its leader sees it.
type Log interface {
	// IsLeader reports whether Raft considers this node the leader.
	IsLeader() bool
	// CatchUp waits until this node has applied all entries from previous terms. It returns false if ctx is
	// done first.
	CatchUp(ctx context.Context) bool
	// Apply appends an entry, and returns once this node has applied it.
	Apply(entry []byte, timeout time.Duration) error
	// Applied returns the position of the last entry that this node has applied.
	Applied() protocol.LogPosition
	// MatchIndexes returns the index of the last entry that each connected follower has acknowledged.
	MatchIndexes() map[transport.NodeID]uint64
}

// Space is the memory that is left for the log.
type Space interface {
	// Await waits until the log can hold a batch of the given size.
	Await(ctx context.Context, bytes int)
	// IsScarce reports whether little space is left during a snapshot transfer.
	IsScarce() bool
}

// Limits are the limits that the memory budget puts on a batch.
type Limits interface {
	// MaxEntrySize returns the maximum size in bytes of a log entry, excluding its list of eviction candidates
	// (victims).
	MaxEntrySize() int64
	// MaxVictimListSize returns the maximum size of that list.
	MaxVictimListSize() int
	// Deferral returns the conditions under which operations in the next batch wait for a higher memory
	// limit, instead of failing or evicting cache entries. It is also called after each batch, and must not
	// block.
	Deferral() command.Deferral
}

// Commits sends commit notices.
type Commits interface {
	// Notify tells the followers that the entry at the given position is committed.
	Notify(protocol.LogPosition)
}

// Role holds the rules that differ between the metadata group and a partition group.
type Role interface {
	// NextTimestamp returns the timestamp of the next batch. applied is that of the last applied log entry.
	NextTimestamp(applied int64) int64
	// TimestampDue returns the cluster time at which an idle leader must tell the followers the time again, if any
	// cache entry has an expiry. last is the timestamp of its last batch.
	TimestampDue(last int64) int64
	// ExpiryGroups returns the number of groups that share the rate limit for removing expired cache entries.
	ExpiryGroups() int
	// AwaitsCommit reports whether the process with the given client ID learns its results only from a commit notice.
	AwaitsCommit(origin uint64) bool
	// CommitNoticeDelay returns how long the queue must stay empty before an unawaited commit notice is sent.
	CommitNoticeDelay() time.Duration
}

// Cluster is what a leader needs to know from the membership layer, and to tell it.
type Cluster interface {
	// OnAccepting is called when Submit starts accepting operations.
	OnAccepting()
	// Prepare is called before the first batch of a term, and must initialize Config.Clock with the cluster time.
	// It returns false if the node lost the leadership in the meantime.
	Prepare(context.Context) bool
	// FirstVersion returns the lowest version that a new cluster may assign to a cache entry. It returns 0
	// once the cluster has assigned its first version.
	FirstVersion() uint64
	// ProtocolVersion returns the protocol version of the next log entry, and whether it differs from the
	// state machine's current version.
	ProtocolVersion() (version uint8, changes bool)
}

// State is what the proposer reads of the state machine. fsm.Planner implements it.
type State interface {
	// Budget returns the memory limit that was last applied.
	Budget() command.Budget
	// Clock returns the timestamp of the last applied log entry.
	Clock() int64
	// Due reports whether expired cache entries, or those behind tombstones, should be removed at cluster time now.
	Due(now int64) bool
	// AddVictims adds to v the eviction candidates for a batch of the given size.
	AddVictims(v *command.Victims, bytes int64)
	// HasExpiringEntries reports whether any cache entry has an expiry.
	HasExpiringEntries() bool
	// NextDue returns the earliest time at which Due can be true, or false if there is none.
	NextDue() (at int64, ok bool)
	// Rebuilding reports whether any map's key index or eviction policy is being rebuilt.
	Rebuilding() bool
	// Shrinking reports whether cache entries must be evicted to meet a lowered memory limit.
	Shrinking() bool
}
