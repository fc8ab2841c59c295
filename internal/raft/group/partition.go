package group

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport"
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
	origin     uint64
	clock      *clock.Clock
	writes     *forward.Queue
	responder  *forward.Responder // sends results to the nodes that submitted the operations
	mayRespond func() bool
	seen       *seenTracker
	replay     *replayIndex

	metadataState *fsm.Machine
	local         *localReplicas
}

const (
	// partitionRaftTimeout is the value of all Raft timeouts in partition groups. It is so long that it
	// effectively disables heartbeats and election timers; the membership layer detects the loss of a
	// leader or a quorum instead. With the metadata group's timeouts, 64 idle groups on three nodes used
	// 18% of a core.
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
	cfg.setDefaults()
	shared := metadata.replicas
	p := &partitionRole{
		origin:        shared.origin,
		clock:         shared.clock,
		responder:     forward.NewResponder(),
		mayRespond:    cfg.MayRespond,
		seen:          new(seenTracker),
		replay:        new(replayIndex),
		metadataState: shared.state,
		local:         shared.local,
	}
	state := fsm.New(p.deliver)
	budget := new(atomic.Pointer[memory.Budget])
	maxEntrySize := func() int64 { return budget.Load().MaxLogEntry }
	p.writes = forward.NewQueue(forward.Config{
		Clock:         p.clock,
		Timeout:       cfg.Timeout,
		MaxEntrySize:  maxEntrySize,
		OnRemoteApply: func(index uint64) { p.markSeen(nil, index) },
		QuorumLost:    shared.quorumLost,
		Metrics:       cfg.Metrics,
		Fail:          cfg.Panicked,
	})
	f := &replicaFactory{
		Config:          cfg.Config,
		number:          cfg.Number,
		role:            p,
		origin:          p.origin,
		state:           state,
		clock:           p.clock,
		writes:          p.writes,
		sender:          forward.NewSender(p.writes, cfg.Leader, cfg.OnRejected),
		limits:          newLimits(budget, state, p.clock, maxEntrySize, cfg.RequestMemory),
		seen:            p.seen,
		contact:         newLeaderContact(cfg.Contact),
		current:         new(currentReplica),
		local:           p.local,
		dir:             shared.dir,
		maxSnapshotSize: cfg.MaxSnapshotSize,
		otherLogs:       cfg.OtherLogs,
	}
	p.local.addPartition(f.current)
	return newGroup(f, ""), newEpochs(f, p.replay)
}

// createsLog reports false, because [Epochs.Start] has written the files.
func (*partitionRole) createsLog(*Identity) bool { return false }

// onResume does nothing; see [Epochs.HideUntilCaughtUp].
func (*partitionRole) onResume() {}

func (*partitionRole) configureRaft(c *raft.Config) {
	c.HeartbeatTimeout = partitionRaftTimeout
	c.ElectionTimeout = partitionRaftTimeout
	c.LeaderLeaseTimeout = partitionRaftTimeout
	c.CommitTimeout = partitionRaftTimeout
}

// configureTransport allows for requests that arrive slightly too early. All voters of an epoch start their replicas
// at about the same time, and no timer would repeat the request.
func (*partitionRole) configureTransport(c *raftrpc.Config) { c.RetryUnstarted = true }

// onRun does nothing, because the metadata group watches the data directory.
func (*partitionRole) onRun(*lifetime) {}

// onStop makes a leader step down. Its proposer may be waiting for a quorum, and Raft would not give up for a minute.
func (*partitionRole) onStop(node *raftNode) {
	if !node.IsLeader() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	_ = node.StepDown(ctx) // if it fails, the wait for the proposer is still bounded
}

// onLeading lets the state serve reads, because a leader's state includes every acknowledged write.
func (p *partitionRole) onLeading() { p.replay.Store(0) }

// announce appends an entry, in place of a heartbeat.
func (*partitionRole) announce(l *Leadership) { l.triggerReplication() }

func (p *partitionRole) isMember(_ *raftNode, sender transport.NodeID) bool {
	metadata := p.local.metadata.get()
	return metadata != nil && metadata.Servers().Contains(sender)
}

func (p *partitionRole) receive(req *rpc.Incoming, submit forward.Submit) {
	p.responder.Receive(req, submit)
}

// deliver passes on the results of operations. The leader sends them to the nodes that submitted the operations,
// because those may not hold a replica. If [PartitionConfig.MayRespond] returns false, the submitters are told that the
// results are unavailable instead.
func (p *partitionRole) deliver(origin, firstSeq uint64, results []command.Result, timestamp int64) {
	_, index := p.seen.load()
	mayRespond := p.mayRespond()
	switch {
	case origin != p.origin && mayRespond:
		p.responder.Applied(origin, firstSeq, results, timestamp, index)
	case origin != p.origin:
		p.responder.Lost(origin, firstSeq)
	case mayRespond:
		p.writes.Applied(firstSeq, results, timestamp)
	default:
		p.writes.Withheld(firstSeq)
	}
}

// markSeen records no cluster ID, because the log indexes keep growing from one [Epoch] to the next.
func (p *partitionRole) markSeen(_ *Identity, index uint64) { p.seen.advance(0, index) }

// Only the metadata group sets the clock.

func (*partitionRole) setClock(*timekeeper, int64, protocol.LogPosition) {}
func (*partitionRole) restoreClock(*timekeeper, int64)                   {}
func (*partitionRole) resetClock()                                       {}

// logSnapshot does nothing, because snapshots are how partitions move.
func (*partitionRole) logSnapshot(uint64) {}

// NextTimestamp implements [proposer.Role]. It does not advance the clock.
func (p *partitionRole) NextTimestamp(applied int64) int64 { return max(applied, p.clock.Now(), 1) }

// TimestampDue implements [proposer.Role]. The followers learn the time from the metadata group.
func (*partitionRole) TimestampDue(int64) int64 { return math.MaxInt64 }

// ExpiryGroups implements [proposer.Role]. The cache entries of a node's partitions usually expire at the same time,
// so they share one rate limit.
func (p *partitionRole) ExpiryGroups() int { return max(p.local.countPartitions(), 1) }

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
