package group

import (
	"math"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// partitionRole is the [role] of a partition group, which holds one partition of the partitioned maps. A node takes
// part in dozens of them, and each spans only a few nodes. So it differs from the metadata group in these ways:
//
//   - It has no heartbeats or election timers. Package failover starts its elections.
//   - Its voters never change. To move a replica, a new Raft cluster takes over; see [Epochs].
//   - Nodes without a replica write to it too. They find the leader through the placement table, and the leader sends
//     them their results.
//   - It takes the clock, the protocol version, the list of members and the client ID from the metadata group.
//   - Its log shares one budget with those of the node's other partitions.
//   - A failed replica does not have to stop the node; see [Epochs.Failure].
type partitionRole struct {
	group     *Group
	cfg       PartitionConfig
	responder *forward.Responder // sends results to the nodes that submitted the operations
}

const (
	// partitionRaftTimeout is the value of all Raft timeouts in partition groups. It is so long that it
	// effectively disables heartbeats and election timers; the membership layer detects the loss of a
	// leader or a quorum instead. With the metadata group's timeouts, dozens of idle groups would keep
	// the processor busy.
	partitionRaftTimeout = time.Minute
	// partitionCommitNoticeDelay is how long the queue of a partition must stay empty before the followers are
	// sent a separate notice of the last commit. The next append carries the commit index anyway.
	partitionCommitNoticeDelay = time.Millisecond
)

// PartitionConfig configures a partition group.
type PartitionConfig struct {
	Config
	// Number identifies the group within the process. It must not be 0, which is the metadata group's.
	Number uint16
	// Leader returns the leader, or false if none is known.
	Leader func() (forward.Leader, bool)
	// Contact returns the last time at which the leader was reachable from this node, or the zero time if that is
	// unknown.
	Contact func() time.Time
	// OnRejected is called when a leader rejects operations. It may be nil.
	OnRejected func(forward.Leader)
	// MayRespond reports whether this node may currently acknowledge operations that the group has applied. If not,
	// their callers receive no results.
	MayRespond func() bool
	// MaxSnapshotSize returns the size in bytes of the largest snapshot that this node can currently accept.
	MaxSnapshotSize func() int64
	// OtherLogs returns the total size in bytes of the other partitions' logs on this node, which count against the
	// same Budget.Log, and whether any of them may use Budget.LogReserve.
	OtherLogs func() (bytes int64, useReserve bool)
}

// NewPartition returns a partition group without a replica, and the Epochs that start and stop its replicas.
func NewPartition(metadata *Group, cfg PartitionConfig) (*Group, *Epochs) {
	g := &Group{
		Clock:     metadata.Clock,
		Origin:    metadata.Origin,
		number:    cfg.Number,
		metadata:  metadata,
		otherLogs: cfg.OtherLogs,
	}
	g.init(cfg.Config, &partitionRole{group: g, cfg: cfg, responder: forward.NewResponder()})
	g.Writes = forward.NewQueue(forward.Config{
		Clock:         g.Clock,
		Timeout:       cfg.Timeout,
		MaxEntrySize:  g.role.maxEntrySize,
		OnRemoteApply: g.MarkSeen,
		NoQuorum:      metadata.noQuorum,
		Metrics:       g.cfg.Metrics,
		Fail:          cfg.Panicked,
	})
	g.sender = forward.NewSender(g.Writes, cfg.Leader, cfg.OnRejected)
	metadata.addPartition(g)
	return g, &Epochs{group: g}
}

func (p *partitionRole) lastContact() time.Time { return p.cfg.Contact() }
func (p *partitionRole) maxEntrySize() int64    { return p.group.budget.Load().MaxLogEntry }
func (p *partitionRole) maxSnapshotSize() int64 { return p.cfg.MaxSnapshotSize() }

func (p *partitionRole) receive(req *rpc.Incoming, submit forward.Submit) {
	p.responder.Receive(req, submit)
}

// deliver passes on the results of operations. The leader sends them to the nodes that submitted the operations,
// because those may not hold a replica. If [PartitionConfig.MayRespond] returns false, the submitters are told that the
// results are unavailable instead.
func (p *partitionRole) deliver(origin, firstSeq uint64, results []command.Result, timestamp int64) {
	_, index := p.group.Seen()
	mayRespond := p.cfg.MayRespond()
	switch {
	case origin != p.group.Origin && mayRespond:
		p.responder.Applied(origin, firstSeq, results, timestamp, index)
	case origin != p.group.Origin:
		p.responder.Lost(origin, firstSeq)
	case mayRespond:
		p.group.Writes.Applied(firstSeq, results, timestamp)
	default:
		p.group.Writes.Withheld(firstSeq)
	}
}

// NextTimestamp implements [proposer.Role]. It does not advance the clock.
func (p *partitionRole) NextTimestamp(applied int64) int64 {
	return max(applied, p.group.Clock.Now(), 1)
}

// TimestampDue implements [proposer.Role]. The followers learn the time from the metadata group.
func (*partitionRole) TimestampDue(int64) int64 { return math.MaxInt64 }

// ExpiryGroups implements [proposer.Role]. The cache entries of a node's partitions usually expire at the same time,
// so they share one rate limit.
func (p *partitionRole) ExpiryGroups() int {
	running := 0
	for _, g := range p.group.metadata.partitionGroups() {
		if g.Replica() != nil {
			running++
		}
	}
	return max(running, 1)
}

// AwaitsCommit implements [proposer.Role]. The leader sends the results.
func (*partitionRole) AwaitsCommit(uint64) bool { return false }

// CommitNoticeDelay implements [proposer.Role]. A node has many partitions, so the notices are worth saving.
func (*partitionRole) CommitNoticeDelay() time.Duration { return partitionCommitNoticeDelay }

// nextProtocolVersion adopts the version of the metadata group, with one exception: it does not downgrade if
// this node's metadata state is older than the partition's last version change. Suppose that a partition
// leader upgrades the partition and crashes. The next leader may not have applied the upgrade in the
// metadata group yet, and must not undo it.
func (p *partitionRole) nextProtocolVersion(current, _ uint8, changedAt int64) uint8 {
	version := p.group.metadata.State.ProtocolVersion()
	if version >= current {
		return version
	}
	latest, metadataTime := p.group.metadata.State.ProtocolVersionAndClock()
	if latest != version || metadataTime <= changedAt {
		return current
	}
	return version
}
