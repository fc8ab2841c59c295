package group

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/proposer"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// MetadataConfig configures the metadata group.
type MetadataConfig struct {
	Config
	// Dir is the data directory, or nil if everything is kept in memory.
	Dir *datadir.Dir
	// Source is the local time source.
	Source clock.Source
	// QuorumLost reports whether the cluster has lost its quorum, so that the writes of all groups should fail
	// instead of waiting for a leader.
	QuorumLost func() bool
}

// NewMetadata returns the metadata group of a process, without a replica.
func NewMetadata(cfg MetadataConfig) *Group {
	cfg.setDefaults()
	m := &metadataRole{
		origin:  uint64(transport.NewIncarnation()),
		budget:  new(atomic.Pointer[memory.Budget]),
		current: new(currentReplica),
		seen:    new(seenTracker),
		dir:     noDirectory{},
		logger:  cfg.Log,
	}
	maxEntrySize := m.smallestLogLimit
	if cfg.Dir != nil {
		m.dir = cfg.Dir
		maxEntrySize = func() int64 { return math.MaxInt64 } // the log is on disk
	}
	m.state = fsm.New(m.deliver)
	m.clock = clock.New(cfg.Source, clock.Hooks{
		OnKnown:  func() { m.writes.ClockKnown() },
		OnRewind: m.state.ChangeLogs.Resync,
		Fail:     cfg.Panicked,
	})
	m.writes = forward.NewQueue(forward.Config{
		Clock:        m.clock,
		Timeout:      cfg.Timeout,
		MaxEntrySize: maxEntrySize,
		QuorumLost:   cfg.QuorumLost,
		Metrics:      cfg.Metrics,
		Fail:         cfg.Panicked,
	})
	return newGroup(&replicaFactory{
		Config:          cfg.Config,
		role:            m,
		origin:          m.origin,
		state:           m.state,
		clock:           m.clock,
		writes:          m.writes,
		sender:          forward.NewSender(m.writes, m.current.knownLeader, nil),
		limits:          newLimits(m.budget, m.state, m.clock, maxEntrySize, cfg.RequestMemory),
		seen:            m.seen,
		contact:         newLeaderContact(m.lastContact),
		current:         m.current,
		local:           &localReplicas{metadata: m.current},
		dir:             m.dir,
		quorumLost:      cfg.QuorumLost,
		maxSnapshotSize: func() int64 { return m.budget.Load().Total },
		otherLogs:       func() (int64, bool) { return 0, false },
	}, m.dir.Path())
}

// metadataRole is the [role] of the metadata group, which spans all members and holds the replicated maps. It is an
// ordinary Raft group, and it keeps the cluster time. See [partitionRole] for the differences.
type metadataRole struct {
	origin  uint64
	state   *fsm.Machine
	clock   *clock.Clock
	writes  *forward.Queue
	budget  *atomic.Pointer[memory.Budget]
	current *currentReplica
	seen    *seenTracker
	dir     directory
	logger  hclog.Logger
}

// createsLog reports true until the node has joined a cluster.
func (*metadataRole) createsLog(id *Identity) bool { return id.Cluster() == 0 }

func (m *metadataRole) onResume() { m.state.Visibility.HideDuringReplay() }

// onRun starts a task that stops the node if files disappear from its data directory. It lists the files before it
// starts the task, because a write can be acknowledged before the task first runs.
func (m *metadataRole) onRun(life *lifetime) {
	err := m.dir.RecordFiles()
	life.tasks.Go(func() {
		if err == nil {
			err = m.dir.Watch(life.ctx)
		}
		if err != nil {
			life.onFailure(err)
		}
	})
}

// Raft's own timers and heartbeats do the work of these methods.

func (*metadataRole) configureRaft(*raft.Config)         {}
func (*metadataRole) configureTransport(*raftrpc.Config) {}
func (*metadataRole) onStop(*raftNode)                   {}
func (*metadataRole) announce(*Leadership)               {}

func (*metadataRole) onLeading() {}

// lastContact returns the last time at which the replica had a reachable leader, or the zero time.
func (m *metadataRole) lastContact() time.Time {
	r := m.current.get()
	if r == nil {
		return time.Time{}
	}
	asFollower := r.rpc.LastAppend()
	asLeader := r.quorumContact()
	if asFollower.After(asLeader) {
		return asFollower
	}
	return asLeader
}

// smallestLogLimit returns the smallest [memory.Budget.LogLimit] in the cluster. That is the maximum size of an entry
// in an in-memory log, because every member must be able to store it.
func (m *metadataRole) smallestLogLimit() int64 {
	return min(m.budget.Load().LogLimit, memory.LogLimitFor(m.state.Share()))
}

func (*metadataRole) isMember(own *raftNode, sender transport.NodeID) bool {
	return own.Servers().Contains(sender)
}

func (*metadataRole) receive(req *rpc.Incoming, submit forward.Submit) { forward.Receive(req, submit) }

// deliver passes the results of this process's own operations to their callers. origin is the client ID of the
// process that submitted the operations, and firstSeq is the sequence number of the first one.
func (m *metadataRole) deliver(origin, firstSeq uint64, results []command.Result, timestamp int64) {
	if origin == m.origin {
		m.writes.Applied(firstSeq, results, timestamp)
	}
}

func (m *metadataRole) markSeen(id *Identity, index uint64) { m.seen.advance(id.Cluster(), index) }

func (*metadataRole) setClock(k *timekeeper, timestamp int64, at protocol.LogPosition) {
	k.observe(timestamp, at.Index, at.Term)
}

func (*metadataRole) restoreClock(k *timekeeper, timestamp int64) { k.observeSnapshot(timestamp) }

func (m *metadataRole) resetClock() { m.clock.Reset() }

func (m *metadataRole) logSnapshot(index uint64) {
	m.logger.Info("installed snapshot", "event", "snapshot_installed", "index", index)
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
